import Basics
import Wire

// Puts that have an idempotency key and no conditions, as the client library sends them. As plain ones they are run in
// a batch, and have a short way: it stores, remembers the result and answers. Whatever isn't as usual takes the long
// way; nothing was changed by then.
extension Core {
  /// Whether an operation is such a put.
  @inline(__always)
  func isRepeatablePut(_ view: OperationView) -> Bool {
    view.conditions == OperationLayout.idempotencyCondition && view.operationByte == OperationKind.put.rawValue
  }

  /// Reads its key.
  @inline(never)
  func prepareRepeatable(
    _ view: OperationView, _ record: RecordView, _ operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    let key = view.soleIdempotencyKey!
    guard key.count <= limits.idempotencyKey else { throw .idempotencyKeyTooLong }
    operation.pointee.hasOptions = true
    operation.pointee.options = frames.noOptions.pointee
    operation.pointee.options.idempotencyKey = key
    operation.pointee.options.keyRate = view.keyRate
    operation.pointee.options.timeToLive = record.expiry
    guard key.count > 0 else { return }
    operation.pointee.options.isRepeatablePut = true
    operation.pointee.options.idempotencyHash = keyspace.results.hash(key)
  }

  /// Executes the one at a position of the batch.
  ///
  /// - Parameters:
  ///   - count: how many operations the batch has.
  ///   - isLogged: requests are logged, which the long way does.
  @inline(never)
  mutating func runRepeatable(_ position: Int, of count: Int, isLogged: Bool) {
    if position &+ 3 < count { fetchResults(frames.operations + (position &+ 3)) }
    let (operation, entry) = (frames.operations + position, frames.entries + position)
    let fetch = frames.fetches + position
    guard !isLogged, fetch.pointee.partition != nil, entry.pointee.connection.pointee.state == .open,
      let stored: PutResult = tryRepeatablePut(
        operation, keyHash: operation.pointee.options.idempotencyHash, over: entry.pointee.connection,
        hint: fetch.pointee.slot)
    else { return run(operation, entry) }
    confirm(stored, operation, entry)
  }

  /// Fetches what a later one of the batch needs to be remembered.
  @inline(__always)
  private func fetchResults(_ operation: UnsafePointer<Operation>) {
    guard operation.pointee.hasOptions, operation.pointee.options.isRepeatablePut else { return }
    keyspace.results.prefetch(operation.pointee.options.idempotencyHash, operation.pointee.key.partition)
  }
}
