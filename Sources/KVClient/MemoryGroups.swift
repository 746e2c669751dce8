import KVClientCore
import Wire

/// The consumer groups of the in-memory node. It accepts only the requests that `KVQueue` sends.
struct MemoryGroups: Sendable {
  /// By log and group.
  private var groups: [[[UInt8]]: MemoryGroup] = [:]
  /// The time of the last `expire`, on the clock of `Driver.now`.
  private var now: UInt64 = 0

  /// The result of a take that found nothing.
  static var noMessages: [UInt8] { Array(#"{"messages":[]}"#.utf8) }

  /// When the next taken message returns.
  var nextDeadline: UInt64 { groups.values.flatMap(\.taken.values).map(\.deadline).filter { $0 > now }.min() ?? .max }

  /// Advances the time. Returns whether a deadline has passed.
  mutating func expire(now: UInt64) -> Bool {
    defer { self.now = now }
    return nextDeadline <= now
  }

  /// The lowest position that a group of a log has not finished; `.max` if it has no groups.
  func oldestUnfinished(of log: [UInt8]) -> Int {
    groups.filter { $0.key[0] == log }.values.flatMap { [$0.next] + $0.taken.keys + $0.dead.keys }.min() ?? .max
  }

  /// Deletes the groups of a log. Returns whether it had any.
  mutating func deleteAll(of log: [UInt8]) -> Bool {
    let count: Int = groups.count
    groups = groups.filter { $0.key[0] != log }
    return groups.count < count
  }

  /// Executes an operation on a group of this log.
  mutating func execute(_ view: OperationView, log: MemoryLog) -> ClientAnswer {
    let messages: [[UInt8]] = log.records
    var parameters: [String: String] = [:]
    for line in String(decoding: view.record.value, as: UTF8.self).split(separator: "\n") {
      parameters[String(line.prefix { $0 != "=" })] = String(line.drop { $0 != "=" }.dropFirst())
    }
    let name: [UInt8] = Array(parameters["group", default: ""].utf8)
    guard name.count <= 64, name.withUnsafeBytes(MemoryLimits.isName) else {
      return ClientAnswer(error: 400, "group must be a name like that of a map, with 1 to 64 bytes.")
    }
    let request: MemoryGroup.Request = MemoryGroup.Request(parameters: parameters, messages: messages, now: now)
    guard request["limit"] ?? 1 > 0, request["attempts"] ?? 1 > 0, request["from"] ?? 0 >= 0 else {
      return ClientAnswer(error: 400, "limit, attempts and from must be positive integers.")
    }
    let key: [[UInt8]] = [Array(view.record.key), name]
    if parameters["op"] == "delete" {
      if groups.removeValue(forKey: key) != nil { return ClientAnswer(status: 204) }
    } else if view.operation == .setGroup, groups[key] == nil {
      groups[key] = MemoryGroup(next: min(max(log.first, request["from"] ?? 1), messages.count + 1))
    }
    return groups[key]?.execute(view.operation, request) ?? ClientAnswer(error: 404, "The log has no such group.")
  }
}

private struct MemoryGroup: Sendable {
  struct Request {
    let parameters: [String: String]
    let messages: [[UInt8]]
    let now: UInt64

    /// A number, or the milliseconds of a duration.
    subscript(name: String) -> Int? { parameters[name].flatMap { Int($0.prefix { $0 != "m" }) } }

    func withMessage<Result>(_ position: Int, _ body: (RecordView) -> Result) -> Result? {
      messages[position - 1].withUnsafeBytes { (try? RecordView(checking: $0)).map(body) }
    }
  }

  struct Delivery {
    var attempt: Int = 0
    var deadline: UInt64 = 0
    var ticket: String = ""
    var isHeld: Bool = false
  }

  /// The first message that was never taken.
  var next: Int
  var timeout: Int = 30_000
  var attempts: Int = 5
  var trims: Bool = false
  /// By position. A requeued message is in `taken` with no attempt.
  var taken: [Int: Delivery] = [:]
  var dead: [Int: Delivery] = [:]

  mutating func execute(_ operation: FrameOperation, _ request: Request) -> ClientAnswer {
    for (position, delivery) in taken where delivery.deadline <= request.now && delivery.attempt >= attempts {
      dead[position] = taken.removeValue(forKey: position)
    }
    switch operation {
    case .takeMessages: return take(request)
    case .updateMessages: return request.parameters["op"] == nil ? update(request) : removeDead(request)
    case .setGroup:
      (timeout, attempts) = (request["timeout"] ?? timeout, request["attempts"] ?? attempts)
      trims = request.parameters["trim"] == "true"
      return describe(request)
    case _ where request.parameters["state"] == nil: return describe(request)
    default: return list(dead.keys.sorted().prefix(request["limit"] ?? .max), request)
    }
  }

  private mutating func take(_ request: Request) -> ClientAnswer {
    let limit: Int = min(request["limit"] ?? 1, 256)
    let due: [Int] = taken.filter { $0.value.deadline <= request.now }.keys.sorted()
    let positions: ArraySlice<Int> = (due + (next..<request.messages.count + 1).prefix(limit)).prefix(limit)
    for position in positions {
      taken[position] = Delivery(
        attempt: (taken[position]?.attempt ?? 0) + 1, deadline: request.now + UInt64(request["ttl"] ?? timeout),
        ticket: "\(position).\(UInt64.random(in: 0 ... .max))", isHeld: true)
      next = max(next, position + 1)
    }
    return list(positions, request)
  }

  private mutating func update(_ request: Request) -> ClientAnswer {
    let action: String = ["retry", "touch"].first { request.parameters[$0] != nil } ?? "done"
    let tickets: [Substring] = request.parameters[action, default: ""].split(separator: ",")
    var stale: [Int] = []
    for ticket in tickets {
      let position: Int = Int(ticket.prefix { $0 != "." }) ?? 0
      guard var delivery: Delivery = taken[position], delivery.ticket == ticket, delivery.isHeld || action != "touch"
      else {
        if action != "done" || taken[position] != nil || dead[position] != nil { stale.append(position) }
        continue
      }
      delivery.isHeld = action == "touch"
      delivery.deadline = request.now + UInt64(delivery.isHeld ? request["ttl"] ?? timeout : request["delay"] ?? 0)
      taken[position] = action == "done" ? nil : delivery
    }
    guard stale.count == tickets.count else { return json(#"{"stale":\#(stale)}"#) }
    var refusal: ClientAnswer = ClientAnswer(error: 409, "The ticket no longer holds its message.")
    refusal.code = .staleTicket
    return refusal
  }

  private mutating func removeDead(_ request: Request) -> ClientAnswer {
    let requeues: Bool = request.parameters["op"] == "requeue"
    guard requeues || taken.values.allSatisfy({ $0.attempt > 0 }) else {
      return ClientAnswer(error: 409, "Dead letters can be discarded once workers have taken the requeued ones.")
    }
    let positions: ArraySlice<Int> = dead.keys.sorted().prefix(request["limit"] ?? .max)
    for position in positions { (dead[position], taken[position]) = (nil, requeues ? Delivery() : nil) }
    return json(#"{"count":\#(positions.count)}"#)
  }

  private func describe(_ request: Request) -> ClientAnswer {
    let backlog: Int = taken.count + request.messages.count + 1 - next
    let oldest: UInt64? = backlog > 0 ? request.withMessage(taken.keys.min() ?? next, \.time) : nil
    let age: UInt64 = oldest.map { max($0, MemoryData.now()) - $0 } ?? 0
    return json(
      """
      {"timeout":"\(timeout)ms","attempts":\(attempts),"trim":\(trims),"backlog":\(backlog),\
      "taken":\(taken.values.count { $0.attempt > 0 }),"age_ms":\(age),"dead":\(dead.count)}
      """)
  }

  private func list(_ positions: ArraySlice<Int>, _ request: Request) -> ClientAnswer {
    let messages: [String] = positions.map { position in
      let delivery: Delivery = taken[position] ?? dead[position]!
      var value: [UInt8] = []
      request.withMessage(position) { Base64.append($0.value, to: &value) }
      return """
        {"position":\(position),"attempt":\(delivery.attempt),"ticket":"\(delivery.ticket)",\
        "value":"\(String(decoding: value, as: UTF8.self))","base64":true}
        """
    }
    return json(#"{"messages":[\#(messages.joined(separator: ","))]}"#)
  }

  private func json(_ text: String) -> ClientAnswer { ClientAnswer(status: 200, bytes: Array(text.utf8)) }
}
