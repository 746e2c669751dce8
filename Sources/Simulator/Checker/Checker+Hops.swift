import Wire

// Who sends an operation on.

/// Where clients asked for operations. They are told apart by their idempotency keys, else by the values they write;
/// reads, and removals without such a key, aren't followed.
struct HopRecords {
  struct Hop: Hashable {
    let operation: String
    let host: Int
  }

  /// Which hosts clients asked for it.
  var asked: Set<Hop> = []
  /// All that were sent on.
  var count = 0
}

extension Checker {
  /// A client asks a host for an operation.
  mutating func asked(_ request: Workload.Request, _ host: Int) {
    for part in request.parts { asked(part, host) }
    guard let name = Checker.name(request) else { return }
    hops.asked.insert(HopRecords.Hop(operation: name, host: host))
    if case .append(let value) = request.kind { hops.asked.insert(HopRecords.Hop(operation: value, host: host)) }
  }

  /// The same for a PUT without an idempotency key.
  mutating func asked(toWrite value: String, _ host: Int) {
    hops.asked.insert(HopRecords.Hop(operation: value, host: host))
  }

  /// The same in a frame. Of one with a long value, only an idempotency key is there.
  mutating func asked(_ operation: OperationView, _ host: Int) {
    if let name = Checker.name(operation) { hops.asked.insert(HopRecords.Hop(operation: name, host: host)) }
  }

  private static func name(_ request: Workload.Request) -> String? {
    if let attempt = request.attempt { return attempt }
    switch request.kind {
    case .put(let value): return String(value.prefix { $0 != "~" })
    case .append(let value): return value
    case .get, .delete, .increment: return nil
    }
  }

  private static func name(_ operation: OperationView) -> String? {
    // A node draws a key itself for a message or a waiting write that may have to be sent more than once.
    if operation.operation == .appendMessage { return String(decoding: operation.record.value, as: UTF8.self) }
    if operation.range != nil, operation.operation == .put || operation.operation == .takeMessages { return nil }
    let attempt = operation.idempotencyKey
    // A `RetryFence` is the node's own operation, on a key that is named after its session.
    if operation.operation == .delete, operation.record.key.count == 16, attempt.starts(with: operation.record.key) {
      return nil
    }
    if !attempt.isEmpty { return String(decoding: attempt, as: UTF8.self) }
    switch operation.operation {
    case .put: return String(decoding: operation.record.value.prefix { $0 != UInt8(ascii: "~") }, as: UTF8.self)
    case .append: return String(decoding: operation.record.value, as: UTF8.self)
    default: return nil
    }
  }

  /// A host sends an operation on to another, which only those do that a client asked.
  mutating func sentOn(_ operation: OperationView, by host: Int, isRestoring: Bool, _ now: UInt64) {
    // A node that restores a snapshot sends operations of its own.
    guard let name = Checker.name(operation), !options.restartsCluster, !isRestoring else { return }
    hops.count += 1
    if !hops.asked.contains(HopRecords.Hop(operation: name, host: host)) {
      violate(.twoHops, "n\(host) sends \(name) on, which no client asked it for", now)
    }
  }
}
