import Basics
import ServerWire
import Topology
import Wire

/// Names one delivery of a message. Its text is `GROUP.POSITION.LETTER.TOKEN`.
struct GroupTicket {
  let position: UInt64
  /// See `Delivery`.
  let id: UInt64
  let token: UInt64

  func append(group: [UInt8], to text: inout [UInt8]) {
    text += group
    for number: UInt64 in [position, Delivery(id: id).letter.map { $0 + 1 } ?? 0, token] {
      text.append(UInt8(ascii: "."))
      appendJSONInteger(number, to: &text)
    }
  }
}

extension GroupTicket {
  /// Reads a ticket from the end of `text`, and leaves the group's name.
  init?(_ text: inout Swift.Slice<UnsafeRawBufferPointer>) {
    func number() -> UInt64? {
      guard let dot: Int = text.lastIndex(of: UInt8(ascii: ".")) else { return nil }
      defer { text = text[..<dot] }
      return Text.parseSigned(UnsafeRawBufferPointer(rebasing: text[(dot + 1)...]).bytes).flatMap {
        UInt64(exactly: $0)
      }
    }
    guard let token: UInt64 = number(), let letter: UInt64 = number(), let position: UInt64 = number(), position > 0,
      max(letter, position) < Delivery.letterBit
    else { return nil }
    self.init(position: position, id: letter > 0 ? Delivery.letterBit + letter - 1 : position, token: token)
  }
}

/// The value of an operation on a consumer group: lines of `name=value`, with the parameters of the HTTP API.
struct GroupRequest {
  enum Action { case take, done, retry, touch, requeue, discard, describe, listDead, configure, delete }

  private(set) var action: Action
  /// Empty to describe all groups.
  private(set) var group: [UInt8] = []
  private(set) var tickets: [GroupTicket] = []
  private(set) var limit: Int = 1
  /// `ttl`, `delay` or the setting `timeout`, in milliseconds.
  private(set) var duration: UInt64?
  /// The first position of a new group (`.max` for `now`), or the cursor of dead letters.
  private(set) var from: UInt64?
  private(set) var attempts: UInt64?
  private(set) var trims: Bool?

  private typealias Parameter = (name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)

  init(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) throws(Problem) {
    var parameters: [Parameter] = []
    var lines: Lines = Lines(operation.pointee.body)
    while let line: UnsafeRawBufferPointer = lines.next() {
      guard parameters.count < 16, let sign: Int = line.firstIndex(of: UInt8(ascii: "=")) else {
        throw .badGroupRequest
      }
      parameters.append((.init(rebasing: line[..<sign]), .init(rebasing: line[(sign + 1)...])))
    }
    action = try Self.action(of: operation.pointee.kind, parameters)
    limit = action == .take ? 1 : action == .requeue ? .max : Limits.takenMessages
    for (name, value) in parameters {
      guard name.equals("group") || action.parameters.contains(where: { name.equals($0) }) else {
        throw shard.turn.unknownParameter(
          name,
          known: (["group"] + action.parameters.map(\.description) + (action == .take ? ["wait"] : [])).joined(
            separator: ", "))
      }
      try read(name, value)
    }
    guard
      group.isEmpty
        ? action == .describe : group.count <= Limits.groupName && (try? shard.checkMapName(group.span.bytes)) != nil
    else { throw .badGroupName }
  }

  /// Whether the value of a `readGroups` asks for dead letters.
  static func listsDeadLetters(_ body: UnsafeRawBufferPointer) -> Bool {
    var lines: Lines = Lines(body)
    while let line: UnsafeRawBufferPointer = lines.next() { if line.equals("state=dead") { return true } }
    return false
  }

  private static func action(of kind: OperationKind, _ parameters: [Parameter]) throws(Problem) -> Action {
    func has(_ name: StaticString, _ value: StaticString? = nil) -> Bool {
      parameters.contains { parameter in
        parameter.name.equals(name) && value.map { parameter.value.equals($0) } != false
      }
    }
    switch kind {
    case .takeMessages: return .take
    case .readGroups where has("state") && !has("state", "dead"): throw Problem(.invalid, "state must be dead.")
    case .readGroups: return has("state") ? .listDead : .describe
    case .setGroup: return has("op", "delete") ? .delete : .configure
    case _ where has("done"): return .done
    case _ where has("retry"): return .retry
    case _ where has("touch"): return .touch
    case _ where has("op", "requeue"): return .requeue
    case _ where has("op", "discard"): return .discard
    default: throw .badGroupRequest
    }
  }

  private mutating func read(_ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) throws(Problem) {
    func integer(in range: ClosedRange<Int64>, _ message: StaticString) throws(Problem) -> UInt64 {
      guard let number: Int64 = value.asInteger, range.contains(number) else { throw Problem(.invalid, message) }
      return UInt64(number)
    }
    if name.equals("group") {
      try setGroup(value[...])
    } else if name.equals("done") || name.equals("retry") || name.equals("touch") {
      for var text in value.split(
        separator: UInt8(ascii: ","), maxSplits: Limits.takenMessages, omittingEmptySubsequences: false)
      {
        guard tickets.count < Limits.takenMessages, let ticket: GroupTicket = GroupTicket(&text) else {
          throw .badTickets
        }
        try setGroup(text)
        tickets.append(ticket)
      }
    } else if name.equals("limit") {
      limit = min(
        Int(try integer(in: 1...Int64.max, "limit must be a positive integer.")),
        action == .requeue ? .max : Limits.takenMessages)
    } else if name.equals("ttl") || name.equals("delay") || name.equals("timeout") {
      duration = value.asDuration
      guard let duration, duration > 0 || action == .retry else {
        throw Problem(.invalid, "timeout, ttl and delay must be positive durations such as 500ms, 30s or 5m.")
      }
    } else if name.equals("from") {
      from =
        value.equals("now") && action == .configure
        ? .max : try integer(in: 0...Int64.max, "from must be a position, or now.")
    } else if name.equals("attempts") {
      attempts = try integer(in: 1...1_000_000_000, "attempts must be an integer from 1 to 1,000,000,000.")
    } else if name.equals("groups") {
      guard value.isEmpty || value.asBoolean == true else { throw Problem(.invalid, "groups must be true.") }
    } else if name.equals("trim") {
      trims = value.asBoolean
      if trims == nil { throw Problem(.invalid, "trim must be true or false.") }
    }
  }

  private mutating func setGroup(_ name: Swift.Slice<UnsafeRawBufferPointer>) throws(Problem) {
    guard !name.isEmpty else { throw .badGroupName }
    if group.isEmpty { group = Array(name) }
    guard group.elementsEqual(name) else { throw .badTickets }
  }
}

extension GroupRequest.Action {
  /// What it accepts besides `group`.
  fileprivate var parameters: [StaticString] {
    switch self {
    case .take: ["op", "limit", "ttl"]
    case .done: ["done"]
    case .retry: ["retry", "delay"]
    case .touch: ["touch", "ttl"]
    case .requeue, .discard: ["op", "limit"]
    case .describe: ["groups"]
    case .listDead: ["state", "from", "limit"]
    case .configure: ["timeout", "attempts", "trim", "from"]
    case .delete: ["op"]
    }
  }
}

extension Problem {
  static var badGroupRequest: Problem {
    Problem(.invalid, "Expected op=take, op=requeue or op=discard with a group, or tickets in done, retry or touch.")
  }
  static var badGroupName: Problem { Problem(.invalid, "group must be a name like that of a map, with 1 to 64 bytes.") }
  static var badTickets: Problem {
    Problem(.invalid, "Expected up to 256 tickets of one group, as op=take returned them, separated by commas.")
  }
}
