/// Cuts the body of a response into server-sent events, as nodes write them: lines end with LF.
package struct EventStream: Sendable {
  /// One event.
  package struct Event: Equatable, Sendable {
    /// Its type, what a client names to go on behind it, and its lines of data with LF between them.
    package var name: String = "message"
    package var id: String?
    package var data: [UInt8] = []
  }

  /// The beginning of a line whose end hasn't come.
  private var line: [UInt8] = []
  private var event = Event()

  package init() {}

  /// The events that are complete with these bytes.
  package mutating func read(_ bytes: [UInt8]) -> [Event] {
    var events: [Event] = []
    var rest = bytes[...]
    while let end = rest.firstIndex(of: UInt8(ascii: "\n")) {
      line += rest[..<end]
      rest = rest[(end + 1)...]
      if line.isEmpty {
        if event.data.popLast() != nil { events.append(event) }
        event = Event()
      } else if line.starts(with: "data: ".utf8) {
        event.data += line.dropFirst(6)
        event.data.append(UInt8(ascii: "\n"))
      } else if line.starts(with: "event: ".utf8) {
        event.name = String(decoding: line.dropFirst(7), as: UTF8.self)
      } else if line.starts(with: "id: ".utf8) {
        event.id = String(decoding: line.dropFirst(4), as: UTF8.self)
      }
      line.removeAll(keepingCapacity: true)
    }
    line += rest
    return events
  }
}
