import Basics
import Wire

/// A long poll that is relayed to another node.
///
/// No frame cancels an operation, so the owner would keep the poll for up to an hour after its client has gone. It is
/// therefore asked to wait for one interval at a time, and asked again while the client still waits.
package enum RelayedPoll {
  /// The first interval, in milliseconds. Below the default `Limits.halfCloseTimeout`, so that a client that has
  /// half-closed gets the owner's result.
  static var firstInterval: UInt64 { 4_000 }

  /// Milliseconds that the owner is asked to wait at most, once the client has waited for `elapsed`. The intervals
  /// grow, so an hour takes six of them, and an abandoned poll lasts at most three times as long as its client waited.
  package static func interval(after elapsed: UInt64, isWrite: Bool = false) -> UInt64 {
    max(isWrite ? firstInterval / 2 : firstInterval, 3 * elapsed)
  }

  /// Whether an operation that `mayWait` is a later attempt, which may stay at its owner for many minutes.
  static func isLong(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.isWaitingWrite else { return needsRenewal(operation) }
    return WriteWait(operation.pointee.options.range!).milliseconds > firstInterval
  }

  /// Whether an operation may wait at its owner for a change or a worker. Pulling a job doesn't count: its reply must
  /// not be dropped.
  @inline(__always)
  static func mayWait(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.mayLongPoll else { return false }
    let kind = operation.pointee.kind
    return kind.isWrite ? kind != .finishJob : !kind.concernsJobs && operation.pointee.options.timeout > 0
  }

  /// Whether an operation is a read that would wait for longer than the first interval.
  @inline(__always)
  static func needsRenewal(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.hasOptions, operation.pointee.options.timeout > firstInterval else { return false }
    let kind = operation.pointee.kind
    return operation.pointee.mayLongPoll && !kind.isWrite && !kind.concernsJobs
  }

  /// Makes the operation continue where an empty result ends. Returns false if the result isn't empty.
  static func advance(_ operation: UnsafeMutablePointer<Operation>, after result: OperationResult) -> Bool {
    switch operation.pointee.kind {
    case .readMessages:
      guard result.status == .ok, let page = MessagePage(result.value), page.count == 0 else { return false }
      // A page that ends before the position says that the log has started again.
      if let from = operation.pointee.options.range?.from, from != .max, page.next < from { return false }
      // `from=now` must not skip what is appended between two intervals.
      if operation.pointee.options.range?.from == .max { operation.pointee.options.range?.from = page.next }
      return true
    case .readChanges:
      guard result.status == .ok, let page = ChangePage(result.value), page.feed != 0, page.isWhole,
        page.count == 0, page.places.isEmpty
      else { return false }
      operation.pointee.body = result.value
      return true
    default:
      return result.status == .notModified
        || result.status == .notFound && operation.pointee.options.ifNoneMatch.isEmpty
    }
  }
}
