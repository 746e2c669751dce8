import Engine
import Wire

/// The text of server-sent events. Large values aren't part of its bytes: they are encoded when they are sent.
struct EventText {
  /// A large value, and the offset in `bytes` at which its encoding belongs. Bytes of the same event follow it.
  struct Insertion {
    let offset: Int
    let value: LargeValue
    let format: ValueEncoder.Format
  }

  var bytes: [UInt8]
  private(set) var insertions: [Insertion] = []

  init(_ bytes: [UInt8] = []) { self.bytes = bytes }

  /// A comment that shows that the stream is alive. An empty line behind it would be an event for some clients.
  static var heartbeat: EventText { EventText([UInt8](":\n".utf8)) }
  /// The comment of `Keepalives`. It also tells a client that this node supports them.
  ///
  /// - Parameter age: milliseconds since the stream began.
  static func keepalive(age: UInt64) -> EventText { EventText([UInt8](":keepalive \(age)\n".utf8)) }

  var isEmpty: Bool { bytes.isEmpty }
  /// Bytes that it keeps in memory.
  var size: Int { insertions.reduce(bytes.count) { $0 + $1.value.bytes.count } }

  mutating func append(_ value: LargeValue, as format: ValueEncoder.Format) {
    insertions.append(Insertion(offset: bytes.count, value: value, format: format))
  }

  /// Appends whole events of another text.
  mutating func append(_ other: EventText, _ range: Range<Int>) {
    for insertion in other.insertions where range.contains(insertion.offset) {
      let offset = bytes.count + insertion.offset - range.lowerBound
      insertions.append(Insertion(offset: offset, value: insertion.value, format: insertion.format))
    }
    bytes += other.bytes[range]
  }
}

/// The events that a stream has yet to write to its connection.
struct StreamBuffer {
  private var text = EventText()
  /// How many bytes and insertions of the text were written.
  private var offset = 0
  private var inserted = 0
  /// Of the value that is being written.
  private var encoder: ValueEncoder?

  var isEmpty: Bool { text.isEmpty }

  mutating func append(_ events: EventText) {
    if text.isEmpty { text = events } else { text.append(events, events.bytes.indices) }
  }

  /// Passes about `capacity` bytes to `write`; fewer if the buffer becomes empty or the turn's budget is spent.
  mutating func drain(capacity: Int, budget: inout Int, write: (UnsafeRawBufferPointer) -> Void) {
    var capacity = capacity
    var chunk: [UInt8] = []
    while capacity > 0, !text.isEmpty {
      let end = inserted < text.insertions.count ? text.insertions[inserted].offset : text.bytes.count
      if offset < end {
        let count = min(end - offset, capacity)
        text.bytes.withUnsafeBytes { write(UnsafeRawBufferPointer(rebasing: $0[offset..<offset + count])) }
        offset += count
        capacity -= count
        if offset == text.bytes.count { self = StreamBuffer() }
        continue
      }
      chunk.removeAll(keepingCapacity: true)
      guard encodeNext(to: &chunk, budget: &budget) else { return }
      chunk.withUnsafeBytes(write)
      capacity -= chunk.count
    }
  }

  /// Encodes the next chunk of the current value. Returns false if the budget is spent.
  private mutating func encodeNext(to chunk: inout [UInt8], budget: inout Int) -> Bool {
    if encoder == nil {
      let insertion = text.insertions[inserted]
      guard let content = insertion.value.classify(budget: &budget) else { return false }
      encoder = ValueEncoder(insertion.value, content, insertion.format)
    }
    guard budget > 0 else { return false }
    if !encoder!.appendNext(to: &chunk) {
      encoder = nil
      inserted += 1
    }
    budget -= chunk.count
    return true
  }
}

/// Encodes a large value chunk by chunk, to the same bytes that `WatchPiece` and `LogPage` make of a small one.
struct ValueEncoder {
  enum Format {
    /// What follows `"value":` in an event of a watch.
    case json
    /// The fields of a message's event that follow its id, without the last line end.
    case lines
  }

  private let value: LargeValue
  private let content: LargeValue.Content
  private let format: Format
  private var offset = 0

  /// Bytes of the value in one chunk. A multiple of three, so that only the last chunk of Base64 is padded.
  private static var chunkBytes: Int { 3 << 10 }

  init(_ value: LargeValue, _ content: LargeValue.Content, _ format: Format) {
    self.value = value
    self.content = content
    self.format = format
  }

  private var delimiters: (prefix: StaticString, suffix: StaticString) {
    switch (format, content) {
    case (.json, .json): ("", "")
    case (.json, .text): ("\"", "\"")
    case (.json, .binary): ("\"", "\",\"base64\":true")
    case (.lines, .binary): ("event: base64\ndata: ", "")
    case (.lines, _): ("data: ", "")
    }
  }

  /// Appends the next chunk. Returns false if that was the last one.
  mutating func appendNext(to text: inout [UInt8]) -> Bool {
    if offset == 0 { appendJSON(delimiters.prefix, to: &text) }
    let chunk =
      content == .binary
      ? UnsafeRawBufferPointer(rebasing: value.bytes[offset...].prefix(Self.chunkBytes))
      : value.textChunk(from: offset, atMost: Self.chunkBytes)
    let start = text.count
    switch (format, content) {
    case (_, .binary): Base64.append(chunk, to: &text)
    case (.lines, _): LogPage.appendLines(of: value.bytes, offset..<offset + chunk.count, to: &text)
    case (.json, .text):
      Wire.appendJSONString(chunk, to: &text)
      text.removeLast()
      text.remove(at: start)
    case (.json, .json):
      text.append(contentsOf: chunk)
      WatchPiece.joinLines(&text, from: start)
    }
    offset += chunk.count
    guard offset == value.bytes.count else { return true }
    appendJSON(delimiters.suffix, to: &text)
    return false
  }
}
