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
  /// Whether it waits because of load. False once an attempt has found its owner unreachable.
  var isCongested: Bool = true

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

  /// Bytes of the operation, without a value that is stored separately.
  var footprint: Int { MemoryLayout<Self>.stride + bytes.count }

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
