import Basics
import Topology
import Wire

/// Operations that wait for a later turn, because edits of large values have used up the budget of this one.
///
/// Each client has a queue, and the queues take turns. All later operations of a client join its queue, which keeps
/// their order; other clients are served at once.
struct Backlog: ~Copyable {
  enum Source: Hashable {
    case client(core: Int, ConnectionID?)
    /// A link carries many clients, whose order matters only within a partition.
    case relayed(PartitionID)
  }

  private struct Queue {
    /// Each is a `MailRequest` with its bytes.
    var requests: ArraySlice<UnsafeMutableRawBufferPointer> = []
    var partitions: PartitionSet = PartitionSet()
  }

  private var queues: [Source: Queue] = [:]
  private var rotation: ArraySlice<Source> = []
  private var bytes: Int = 0
  /// Bytes of values that edits may still read in this turn.
  var budget: Int = 0

  /// Beyond so many bytes, operations are executed whatever the budget.
  private static var capacity: Int { 4 << 20 }

  deinit { for queue in queues.values { for request in queue.requests { request.deallocate() } } }

  /// The fast paths are open only while this holds.
  @inline(__always) var isEmpty: Bool { bytes == 0 }
  @inline(__always) var mayDefer: Bool { bytes > 0 || budget < 0 }

  /// Queues an operation if it has to wait, and returns whether it did.
  @inline(__always)
  mutating func defers(_ operation: UnsafePointer<Operation>, for target: Requester) -> Bool {
    guard mayDefer, let source: Source = queue(for: operation, from: target.reply.connection, on: target.core) else {
      return false
    }
    append(operation, for: target, to: source)
    return true
  }

  /// The queue that an operation has to join; nil if it may be executed now.
  @inline(never)
  func queue(for operation: UnsafePointer<Operation>, from connection: ConnectionID?, on core: Int) -> Source? {
    let partition: PartitionID = operation.pointee.key.partition
    let source: Source = operation.pointee.isRelayed ? .relayed(partition) : .client(core: core, connection)
    if queues[source] != nil || budget < 0 && Operation.readsWholeValue(operation) { return source }
    // A job without an answer does not name its client.
    guard connection == nil, operation.pointee.kind.isOrdered else { return nil }
    return rotation.first { queues[$0]!.partitions.contains(Int(partition.rawValue)) }
  }

  @inline(never)
  mutating func append(_ operation: UnsafePointer<Operation>, for target: Requester, to source: Source) {
    var request = MailRequest(
      target: target.reply, sender: UInt32(target.core), isBoxed: false, operation: operation.pointee)
    if queues[source] == nil { rotation.append(source) }
    queues[source, default: Queue()].partitions.insert(Int(operation.pointee.key.partition.rawValue))
    request.write { size in
      let buffer: UnsafeMutableRawBufferPointer = .allocate(byteCount: size, alignment: 16)
      queues[source]!.requests.append(buffer)
      bytes += size
      return buffer.baseAddress!
    }
  }

  /// Removes the next request, which the caller executes and frees. Nil once the budget is spent.
  mutating func next() -> UnsafeMutableRawBufferPointer? {
    guard budget >= 0 || bytes > Self.capacity, let source: Source = rotation.popFirst() else { return nil }
    let request: UnsafeMutableRawBufferPointer = queues[source]!.requests.removeFirst()
    if queues[source]!.requests.isEmpty { queues[source] = nil } else { rotation.append(source) }
    bytes -= request.count
    budget -= request.count
    return request
  }
}

extension Operation {
  /// Whether its cost depends on the size of the stored value, however small the request is.
  @inline(__always)
  static func readsWholeValue(_ operation: UnsafePointer<Operation>) -> Bool {
    switch operation.pointee.kind {
    case .append, .touch, .pointerGet, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch: true
    case .increment: operation.pointee.hasOptions && !operation.pointee.options.pointer.isEmpty
    default: false
    }
  }
}
