import KVClientCore
import Wire

/// The default limits of a real node, which the in-memory node enforces too. `Tests/ClientChecks` tests both nodes at
/// each boundary.
enum MemoryLimits {
  /// Bytes of a key.
  static var key: Int { 16 << 10 }
  /// Bytes of a stored value.
  static var value: Int { 64 << 20 }
  /// Bytes of any other request body, and of a value that is edited, touched or passed to a worker.
  static var editedValue: Int { 1 << 20 }
  /// Bytes of a result that a node keeps for retries: an old value, a worker's reply, or the results of a batch.
  static var retainedResult: Int { 4096 }
  /// Bytes of the records that a batch writes.
  static var batchWrites: Int { 32 << 10 }
  /// Bytes of a worker's error message.
  static var workerMessage: Int { 300 }
  /// The cluster's `--replicas`.
  static var replicas: Int { 3 }
  /// Milliseconds that a worker has for a job.
  static var jobTimeout: UInt64 { 10_000 }

  /// Bytes of an operation's result, which is retained only if it has an idempotency key.
  static func result(of view: OperationView) -> Int { view.idempotencyKey.isEmpty ? editedValue : retainedResult }

  /// Returns the error for an operation that is invalid regardless of the stored data, or nil if it is valid.
  static func rejection(of view: OperationView) -> ClientAnswer? {
    let record = view.record
    if record.value.count > value { return ClientAnswer(error: 413, "The value exceeds the node's size limit.") }
    if view.operation.concernsLog {
      guard isName(record.key) else { return invalidName("log name") }
    } else {
      guard record.key.count <= key else { return ClientAnswer(error: 414, "The key is longer than 16 KiB.") }
      guard record.map.isEmpty || isName(record.map) else { return invalidName("map name") }
    }
    if view.operation != .put, record.value.count > editedValue { return tooLarge("The request") }
    if let bounds = view.bounds, bounds.least > bounds.most {
      return ClientAnswer(error: 400, "min is greater than max.")
    }
    if view.operation == .takeJob, !isName(record.key) { return invalidName("request type") }
    if view.operation == .send {
      guard let type = view.pointer, isName(type) else { return invalidName("request type") }
      if type.elementsEqual(MemoryJob.checkType) {
        return ClientAnswer(error: 400, "The request type `write` is reserved for checked writes.")
      }
    }
    return nil
  }

  /// The error for something that exceeds `editedValue`.
  static func tooLarge(_ subject: String) -> ClientAnswer {
    ClientAnswer(error: 413, "\(subject) is larger than 1 MiB.")
  }

  private static func invalidName(_ subject: String) -> ClientAnswer {
    ClientAnswer(
      error: 400,
      "A \(subject) must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }

  static func isName(_ name: UnsafeRawBufferPointer) -> Bool {
    func isAlphanumeric(_ byte: UInt8) -> Bool {
      (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 0x20)
        || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
    }
    guard let first = name.first, isAlphanumeric(first), name.count <= 200 else { return false }
    return name.allSatisfy { isAlphanumeric($0) || "._-".utf8.contains($0) }
  }
}

extension ClientAnswer {
  /// An error response.
  init(error status: Int, _ message: String) { self.init(status: status, bytes: Array(message.utf8)) }

  /// The response for a key without a value.
  static var notFound: ClientAnswer { ClientAnswer(error: 404, "There is no such key in this map.") }
}
