import Basics
import Engine
import Wire

/// Events in their order, as clients get them.
struct WatchPiece {
  /// One of them: where it ends in the text, and what it is about. Some clients know more than others.
  struct Event {
    let partition: Int
    /// 0 where what is known of the partition is void; `.max` for what everybody gets.
    let offset: UInt64
    let end: Int
  }

  private(set) var text = EventText()
  private(set) var events: [Event] = []

  /// Bytes of memory, including large values and the headers of its arrays.
  var footprint: Int {
    text.size - text.bytes.count + text.bytes.capacity + events.capacity * MemoryLayout<Event>.stride + 96
  }

  /// An event about a key. The record may be a stub if its value is not shown, or is in `LargeValues`.
  mutating func append(_ record: RecordView, showsValue: Bool, _ context: inout some TaskHost) {
    let partition: PartitionID = PartitionID(hash: record.hash)
    let name: StaticString =
      switch record.kind {
      case .put: "put"
      case .expire: "expire"
      case .evict: "evict"
      default: "delete"
      }
    // For one event, as most pieces have. Others grow by themselves.
    let valueCount = showsValue && !record.isLarge ? record.value.count : 0
    if text.isEmpty { text.bytes.reserveCapacity(record.keyCount + valueCount + 128) }
    appendJSON("event: ", to: &text.bytes)
    appendJSON(name, to: &text.bytes)
    appendJSON("\ndata: {\"key\":", to: &text.bytes)
    Wire.appendJSONString(record.key, to: &text.bytes)
    appendJSON(",\"revision\":\"", to: &text.bytes)
    appendRevision(record.tag(in: partition), to: &text.bytes)
    text.bytes.append(UInt8(ascii: "\""))
    if record.isPut, showsValue {
      if record.contentType.code != 0 {
        appendJSON(",\"type\":", to: &text.bytes)
        MessageJSON.appendType(record, to: &text.bytes)
      }
      appendJSON(",\"value\":", to: &text.bytes)
      if record.isLarge {
        text.append(LargeValues.value(of: record, in: partition, isInLog: false, &context), as: .json)
      } else {
        let start = text.bytes.count
        if MessageJSON.append(record, to: &text.bytes) { appendJSON(",\"base64\":true", to: &text.bytes) }
        WatchPiece.joinLines(&text.bytes, from: start)
      }
    }
    appendJSON("}\n\n", to: &text.bytes)
    end(Int(partition.rawValue), record.offset.rawValue)
  }

  /// Replaces line ends with spaces. JSON may have them between its tokens, but not within strings.
  static func joinLines(_ text: inout [UInt8], from start: Int) {
    for index in start..<text.count where text[index] == 10 || text[index] == 13 { text[index] = 32 }
  }

  /// What is known of these partitions is void: their keys follow.
  mutating func appendReset(_ partitions: [Int]) {
    appendJSON("event: reset\ndata: {\"partitions\":[", to: &text.bytes)
    for (place, partition) in partitions.enumerated() {
      if place > 0 { text.bytes.append(UInt8(ascii: ",")) }
      appendJSONInteger(Int64(partition), to: &text.bytes)
    }
    appendJSON("]}\n\n", to: &text.bytes)
    for partition in partitions { end(partition, 0) }
  }

  /// Where to go on from.
  mutating func appendMark(_ mark: [UInt8]) {
    appendJSON("event: mark\nid: ", to: &text.bytes)
    text.bytes += mark
    appendJSON("\ndata: {}\n\n", to: &text.bytes)
    end(0, .max)
  }

  private mutating func end(_ partition: Int, _ offset: UInt64) {
    events.append(Event(partition: partition, offset: offset, end: text.bytes.count))
  }

  /// The events that a client at these offsets lacks. The chunk must have no mark.
  func text(beyond known: inout SparseOffsets) -> EventText {
    var news = EventText()
    var start = 0
    for event in events {
      if event.offset == 0 { known.reset(event.partition) }
      if event.offset == 0 || event.offset > known[event.partition] { news.append(text, start..<event.end) }
      start = event.end
    }
    return news
  }
}
