import Basics
import Engine
import ServerWire
import Wire

/// A page of messages as the owner of a log gives it, and how clients see it. It is gone with the next operation.
struct LogPage {
  /// How a client wants it.
  enum Form: UInt64 { case none, one, data, list }

  private var head: MessagePage
  let generation: LogGeneration
  /// Whether the client is to be told that the log has started again.
  var isReset = false
  var showsCursor = false
  private let records: UnsafeBufferPointer<RecordView>

  /// Reads the value of a result; nil if it isn't whole.
  init?(_ result: OperationResult, life: UInt32, _ scratch: inout Scratch) {
    guard let head = MessagePage(result.value) else { return nil }
    self.head = head
    generation = LogGeneration(life: life, base: head.base)
    let bytes = UnsafeRawBufferPointer(rebasing: result.value[MessagePage.headCount...])
    if result.isInPlace {
      records = bytes.bindMemory(to: RecordView.self)
      return
    }
    guard head.count <= MessagePage.maximumCount else { return nil }
    let count = Int(head.count)
    let found = scratch.take(count * MemoryLayout<RecordView>.stride).bindMemory(to: RecordView.self, capacity: count)
    var rest = bytes
    for place in 0..<count {
      guard let record = RecordView(checkingMessage: rest) else { return nil }
      (found + place).initialize(to: record)
      rest = UnsafeRawBufferPointer(start: record.base + record.room, count: rest.count &- record.room)
    }
    records = UnsafeBufferPointer(start: found, count: count)
  }

  var first: UInt64 { head.first }
  var last: UInt64 { head.last }
  var next: UInt64 { head.next }
  /// Where to continue.
  var cursor: LogCursor { LogCursor(position: max(head.next, 1) - 1, generation: generation) }
  var count: Int { records.count }

  /// For a reader who starts "now": messages that were under way then may have been taken back since.
  mutating func limitNext() { head.next = min(head.next, head.last + 1) }

  func message(_ place: Int) -> RecordView? { place < records.count ? records[place] : nil }

  /// A message's position as clients know it.
  func position(of message: RecordView) -> UInt64 { message.messagePosition - head.base }

  /// Bytes of its records.
  var byteCount: Int { records.reduce(0) { $0 &+ $1.length } }

  /// Identifies the body of a page that isn't empty. Messages never change, so the last one stands for all.
  func key(_ form: Form, in partition: PartitionID) -> SharedBuffers.Key {
    let last = records[records.count - 1]
    let bounds = [
      head.first, head.last, head.next, head.base, UInt64(generation.life), isReset ? 2 : showsCursor ? 1 : 0,
    ]
    let shown = form == .list ? bounds : []
    return SharedBuffers.Key(
      revision: last.revision(in: partition), variant: [UInt64(last.checksum), head.count, form.rawValue] + shown)
  }

  /// The body of a response, in memory that the caller deallocates.
  func body(_ form: Form) -> UnsafeRawBufferPointer {
    if form == .list { return list() }
    if form == .one { return records[0].value.heapCopy() }
    var text: [UInt8] = []
    appendData(to: &text)
    return text.withUnsafeBytes { $0.heapCopy() }
  }

  /// `{"data":[…]}`
  func appendData(to text: inout [UInt8]) {
    appendJSON("{\"data\":[", to: &text)
    for (place, message) in records.enumerated() {
      if place > 0 { text.append(UInt8(ascii: ",")) }
      _ = MessageJSON.append(message, to: &text)
    }
    appendJSON("]}\n", to: &text)
  }

  /// `{"first":1,"last":1004,"next":105,"messages":[…]}`, in memory that the caller deallocates.
  func list() -> UnsafeRawBufferPointer {
    // Enough as long as nothing must be escaped.
    var left = records.reduce(0) { $0 &+ LogPage.plainCount($1) }
    var text = TextWriter(room: left + 384)
    text.write(atMost: 128) { room in
      var at = Text.write("{\"first\":", to: room)
      at &+= Text.writeDecimal(head.first, to: room + at)
      at &+= Text.write(",\"last\":", to: room + at)
      at &+= Text.writeDecimal(head.last, to: room + at)
      at &+= Text.write(",\"next\":", to: room + at)
      at &+= Text.writeDecimal(head.next, to: room + at)
      return at &+ Text.write(",\"messages\":[", to: room + at)
    }
    var (position, time) = (DecimalText(), DecimalText())
    var place = 0
    while place < records.count {
      text.write(atMost: left) { room in
        var at = 0
        while place < records.count {
          let count = writePlain(records[place], &position, &time, isFirst: place == 0, to: room + at)
          guard count > 0 else { break }
          at &+= count
          left &-= LogPage.plainCount(records[place])
          place &+= 1
        }
        return at
      }
      guard place < records.count else { break }
      left &-= LogPage.plainCount(records[place])
      var other: [UInt8] = []
      append(records[place], isFirst: place == 0, to: &other)
      text.append(other)
      place &+= 1
    }
    text.write(atMost: 8) { Text.write("]", to: $0) }
    if showsCursor { text.append(Array(",\"cursor\":\"\(cursor)\"\(isReset ? ",\"reset\":true" : "")".utf8)) }
    text.write(atMost: 8) { Text.write("}\n", to: $0) }
    return text.finish()
  }

  /// Bytes that a message takes in a list at most, if nothing of it must be escaped. Numbers are written with what
  /// follows their digits.
  @inline(__always)
  private static func plainCount(_ message: RecordView) -> Int { message.length &+ 64 }

  /// Writes a message that stands in a list as it is, as nearly all do, and answers how many bytes it took; 0 if it
  /// doesn't.
  @inline(__always)
  private func writePlain(
    _ message: RecordView, _ position: inout DecimalText, _ time: inout DecimalText, isFirst: Bool,
    to room: UnsafeMutablePointer<UInt8>
  ) -> Int {
    guard message.contentTypeCode == 0 else { return 0 }
    var at = isFirst ? 0 : Text.write(",", to: room)
    at &+= Text.write("{\"position\":", to: room + at)
    at &+= position.write(self.position(of: message), to: room + at)
    at &+= Text.write(",\"time\":", to: room + at)
    at &+= time.write(message.time, to: room + at)
    at &+= Text.write(",\"value\":\"", to: room + at)
    let value = message.value
    guard copyVerbatimJSONString(value, to: room + at) else { return 0 }
    at &+= value.count
    return at &+ Text.write("\"}", to: room + at)
  }

  /// Any other message.
  private func append(_ message: RecordView, isFirst: Bool, to text: inout [UInt8]) {
    appendJSON(isFirst ? "{\"position\":" : ",{\"position\":", to: &text)
    appendJSONInteger(position(of: message), to: &text)
    MessageJSON.appendMembers(of: message, to: &text)
  }

  /// An event per message, named by its position, so that a browser goes on behind the last one it saw.
  func appendEvents(to text: inout EventText, hasCursorIDs: Bool, largeValue: (RecordView) -> LargeValue) {
    for message in records {
      appendJSON("id: ", to: &text.bytes)
      if hasCursorIDs {
        text.bytes += LogCursor(position: position(of: message), generation: generation).description.utf8
      } else {
        appendJSONInteger(position(of: message), to: &text.bytes)
      }
      text.bytes.append(UInt8(ascii: "\n"))
      let value = message.value
      if message.isLarge {
        text.append(largeValue(message), as: .lines)
      } else if MessageJSON.isText(value) {
        appendJSON("data: ", to: &text.bytes)
        LogPage.appendLines(of: value, value.indices, to: &text.bytes)
      } else {
        appendJSON("event: base64\ndata: ", to: &text.bytes)
        Base64.append(value, to: &text.bytes)
      }
      appendJSON("\n\n", to: &text.bytes)
    }
  }

  /// A line of an event for each line of a value: any of the three line ends would end it.
  static func appendLines(of value: UnsafeRawBufferPointer, _ range: Range<Int>, to text: inout [UInt8]) {
    for place in range {
      let byte = value[place]
      let isReturn = byte == UInt8(ascii: "\r")
      if isReturn, place + 1 < value.count, value[place + 1] == UInt8(ascii: "\n") { continue }
      if isReturn || byte == UInt8(ascii: "\n") { appendJSON("\ndata: ", to: &text) } else { text.append(byte) }
    }
  }
}
