import Basics
import Wire

// What the admission of an operation needs to know of the clients.
extension Connections {
  /// Sets the `keyRate` of a client's operation with options.
  @inline(__always)
  mutating func meterKey(
    of operation: UnsafeMutablePointer<Operation>, from client: UnsafeMutablePointer<Connection>,
    _ shard: borrowing Shard
  ) {
    let rate: KeyRate = keyRates.rate(
      of: operation.pointee.options.idempotencyKey, from: client.pointee.address, now: shard.monotonicMilliseconds)
    operation.pointee.options.keyRate = rate != .low && shard.cluster.permits(.sessions) ? rate : .low
  }

  /// Whether there is memory for the result of an operation that `copiesValue`. A write cannot be refused afterwards.
  @inline(never)
  func admitsCopy(for operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    let key: KeyRef = operation.pointee.key
    guard operation.pointee.kind.concernsGroup else {
      return hasCapacity(forResponse: shard.store.peek(key)?.value.count ?? 0)
    }
    // Dead letters are copies, so the log's size says nothing about theirs.
    return hasCapacity(forResponse: .max)
      || shard.store.messageLog(key.name, in: key.partition)?.pointee.bytes ?? 0 <= Limits.largeValue
        && shard.store.groups(of: key).allSatisfy { $0.state.letterEnd == 0 }
  }
}
