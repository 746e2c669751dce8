import Basics
import Engine
import Topology
import Wire

/// The operations that make everything durable that some partitions have now, including the absence of keys.
///
/// Each partition gets a synced deletion whose conditions contradict each other. The owner changes nothing, and its
/// refusal waits for the disks like any other. So a barrier follows a partition that moves, and is refused wherever a
/// synced write is.
struct SyncBarrier {
  /// The partitions that have no operation yet.
  private var remaining: PartitionSet

  /// For each partition, a key of the default map that belongs to it.
  private static let keys: [UInt32] = {
    var (keys, missing): ([UInt32], PartitionSet) = (Array(repeating: 0, count: partitionCount), .all)
    var number: UInt32 = 0
    while !missing.isEmpty {
      // Four printable characters.
      let key: UInt32 = 0x4040_4040 | number & 31 | (number >> 5 & 31) << 8 | (number >> 10 & 31) << 16
      let partition: Int = withUnsafeBytes(of: key) { Int(KeyRef($0).partition.rawValue) }
      keys[partition] = key
      missing.remove(partition)
      number += 1
      precondition(number < 1 << 15, "a partition has no key")
    }
    return keys
  }()

  /// Covers the partitions that can have saved keys of a map.
  ///
  /// - Parameter map: the name with the mark of its mode.
  init(map: [UInt8]) {
    switch map.first {
    case KeyRef.cacheMark: remaining = PartitionSet()
    case KeyRef.atomicMark:
      remaining = PartitionSet([map.withUnsafeBytes { Int(KeyRef(map: $0, key: $0).partition.rawValue) }])
    default: remaining = .all
    }
  }

  /// Whether `next` has returned all operations.
  var isSubmitted: Bool { remaining.isEmpty }

  /// The next operation to submit, which points into `scratch`. The status `conditionFailed` confirms it.
  mutating func next(_ scratch: inout Scratch) -> Operation? {
    guard let partition: Int = remaining.popFirst() else { return nil }
    let key: UnsafeRawBufferPointer = withUnsafeBytes(of: Self.keys[partition]) { scratch.copy($0) }
    let any: UnsafeRawBufferPointer = scratch.copy([UInt8(ascii: "*")])
    var operation: Operation = Operation(kind: .delete, key: KeyRef(key))
    operation.hasOptions = true
    (operation.options.ifMatch, operation.options.ifNoneMatch, operation.options.sync) = (any, any, .required)
    return operation
  }
}
