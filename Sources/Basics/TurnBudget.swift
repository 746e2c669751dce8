/// How much deferrable work a turn may still do, in bytes scanned or copied.
///
/// A turn that exceeds its budget is followed by one that only serves input. Responses leave at the end of a turn, so a
/// request would otherwise wait for two slices of work: the one in progress, and the one of its own turn.
package struct TurnBudget {
  /// Negative once it is spent.
  package private(set) var remaining: Int
  /// Whether this turn only serves input.
  package private(set) var isResting: Bool = false

  /// The cost of a small operation, and of a step that ends in a system call.
  package static var operationCost: Int { 256 }
  package static var stepCost: Int { 2 << 10 }
  /// The cost of a plain request, what parsing any other adds, and what replicating or relaying it adds.
  package static var requestCost: Int { 64 }
  package static var parsingCost: Int { 128 }
  package static var pendingCost: Int { 1280 }
  /// The cost of a request such as `/v1/cluster`, which visits all partitions: more than a whole turn.
  package static var reportCost: Int { 256 << 10 }

  package init(size: Int = 0) { remaining = size }

  /// Whether further work has to wait for a later turn.
  @inline(__always) package var isSpent: Bool { remaining < 0 }

  /// Starts a turn with a budget of this size.
  @inline(__always) package mutating func begin(size: Int) {
    isResting = isSpent && !isResting
    remaining = isResting ? -1 : size
  }

  /// Records work that was done.
  @inline(__always) package mutating func charge(_ cost: Int) { remaining &-= cost }

  /// Records a slice of work that has filled the turn.
  package mutating func exhaust() { remaining = -1 }

  /// Records a batch of requests, of which some now wait for other nodes.
  @inline(__always) package mutating func charge(requests: Int, pending: Int) {
    charge(requests &* Self.requestCost &+ pending &* Self.pendingCost)
  }

  /// Whether a queue may take another step. Its first needs no budget, so that other queues cannot starve it.
  package func allowsStep(isFirst: Bool) -> Bool { !isSpent || isFirst && !isResting }
}
