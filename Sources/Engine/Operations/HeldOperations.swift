import Basics
import Wire

/// An operation that waits, not executed, for an owner who takes it or for the revision that it must show.
struct HeldOperation {
  /// Who waits.
  let token: WaitToken
  let partition: PartitionID
  /// Another node sent it on: it isn't sent on again.
  var isRelayed = false
  /// The operation as in a REQUEST, without its value if that is beside.
  let bytes: UnsafeMutableRawBufferPointer
  var value = Value.inBytes
  var wait = Wait.owner
  /// See `PostponedOperation.serial`.
  var serial: UInt64 = 0

  /// What it waits for.
  enum Wait {
    /// An owner; it was never sent to another node.
    case owner
    /// The same, after another node was sent it and didn't execute it: a topology newer than that node knew, or than
    /// was `known` here `since` then (monotonic milliseconds), or a moment.
    case news(after: UInt64, known: UInt64, since: UInt64)
    /// A revision that this core's copy doesn't have yet.
    case revision(Revision)
    /// Messages: see `Core+Readers`.
    case message
  }

  /// Where an operation's value is.
  enum Value {
    case inBytes
    case staged(StagedValue)
    case block(UnsafeMutableRawBufferPointer)
  }

  /// Bytes of a value that is beside.
  var valueCount: Int {
    switch value {
    case .inBytes: 0
    case .staged(let staged): staged.value.count
    case .block(let block): block.count
    }
  }

  /// Frees its memory, but for a staged value's extent.
  func deallocate() {
    bytes.deallocate()
    if case .block(let block) = value { block.deallocate() }
  }
}

/// All operations of a core that wait and aren't executed.
struct HeldOperations {
  /// Those that came back, and those that were never sent: of a partition the first are older. Each in their order.
  private var returned: [HeldOperation] = []
  private var fresh: [HeldOperation] = []
  /// Reads that wait for a revision. Nothing waits behind them.
  private(set) var reads: [HeldOperation] = []
  /// Reads that wait for messages, by partition.
  private var readers: [PartitionID: [HeldOperation]] = [:]
  /// Whether any of them were woken in this turn.
  private(set) var hasWoken = false
  /// The partitions of which others wait; each operation that comes meanwhile asks for its own.
  private var partitions: Set<PartitionID> = []
  /// The lowest serial in `returned`, by partition.
  private var firstReturned: [PartitionID: UInt64] = [:]
  /// Partitions whose operations wait for replies from a previous owner.
  var barriers = RelayBarriers()
  /// The bytes of those that wait for an owner.
  private(set) var bytes = 0
  /// When they are tried again even if no topology comes (monotonic nanoseconds).
  var nextTry = UInt64.max

  /// Nanoseconds between two attempts: what a link needs to come up on a local network. A node without a lease waits
  /// for more than that, and is told when it has one.
  static var interval: UInt64 { 5_000_000 }
  static var leaselessInterval: UInt64 { 50_000_000 }

  /// Of those that wait for an owner.
  var count: Int { returned.count + fresh.count }
  var isEmpty: Bool { fresh.isEmpty && returned.isEmpty && barriers.isEmpty }
  /// All of them, oldest first as far as one partition goes.
  var all: [HeldOperation] { returned + fresh + reads + readers.values.joined() }

  /// Whether any wait for messages.
  var hasReaders: Bool { !readers.isEmpty }

  /// One that waited elsewhere is due.
  mutating func wake(_ operation: HeldOperation) {
    reads.append(operation)
    hasWoken = true
  }

  /// How many wait for messages of a partition.
  func readerCount(of partition: PartitionID) -> Int { readers[partition]?.count ?? 0 }

  /// Those, which wait no longer.
  mutating func takeReaders(of partition: PartitionID) -> [HeldOperation] {
    readers.removeValue(forKey: partition) ?? []
  }

  /// The same of all partitions.
  mutating func takeReaders() -> [HeldOperation] {
    defer { readers = [:] }
    return Array(readers.values.joined())
  }

  /// Those are due.
  mutating func wake(_ partition: PartitionID) {
    let woken = takeReaders(of: partition)
    guard !woken.isEmpty else { return }
    reads += woken
    hasWoken = true
  }

  /// An owner may have become reachable. Tries all operations again, and the readers that wait at this node's copy
  /// because they could not be sent to their owner: a copy does not wake them.
  mutating func retryOwners(_ routes: borrowing Routes) {
    if !isEmpty { nextTry = 0 }
    for partition in Array(readers.keys).sorted(by: { $0.rawValue < $1.rawValue }) where !routes.owns(partition) {
      wake(partition)
    }
  }

  /// Whether a new operation on this key has to wait behind earlier ones.
  func has(_ key: KeyRef) -> Bool { partitions.contains(key.partition) || barriers.blocks(key) }

  /// Whether an earlier operation of this partition has come back unexecuted, and waits.
  func hasReturned(_ partition: PartitionID, before serial: UInt64) -> Bool {
    firstReturned[partition] ?? .max < serial
  }

  /// One more, the last of its partition, or of those that came back.
  mutating func append(_ operation: HeldOperation) {
    switch operation.wait {
    case .revision: return reads.append(operation)
    case .message: return readers[operation.partition, default: []].append(operation)
    case .owner: fresh.append(operation)
    case .news:
      returned.append(operation)
      firstReturned[operation.partition] = min(firstReturned[operation.partition] ?? .max, operation.serial)
    }
    partitions.insert(operation.partition)
    bytes += operation.bytes.count
  }

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    let owned = returned + fresh
    let sum = owned.reduce(0) { $0 + $1.bytes.count }
    if sum != bytes { return "operations of \(sum) bytes wait and \(bytes) are counted" }
    return owned.allSatisfy { partitions.contains($0.partition) }
      ? nil : "an operation waits whose partition isn't known"
  }

  /// Those that are to be tried now, which wait no longer: all of them, or only reads.
  mutating func takeDue(now: UInt64) -> [HeldOperation] {
    // They may have come back in any order.
    if now >= nextTry { returned.sort { $0.serial < $1.serial } }
    let due = now >= nextTry ? returned + fresh + reads : reads
    if now >= nextTry {
      (returned, fresh, partitions, firstReturned, bytes, nextTry) = ([], [], [], [:], 0, .max)
    }
    reads = []
    hasWoken = false
    return due
  }
}
