import Wire

// `--timeout-scale` determines how long a node uses a lease and protects a leader, so every leader must know it, even
// one that has never heard from the node. It is constant for the life of a process, and so is part of the node's id.
extension NodeID {
  /// The valid values of `timeoutScale`.
  package static var timeoutScales: ClosedRange<Int> { 1...10 }
  private static var scaleMark: UInt64 { 0x6B_7673 }

  /// The factor by which this node multiplies its failure timeouts.
  package var timeoutScale: Int {
    let scale = Int(low >> 32 & 0xFF)
    return low >> 40 == Self.scaleMark && Self.timeoutScales.contains(scale) ? scale : 1
  }

  /// This id with a scale in bytes 8 to 11.
  package func withTimeoutScale(_ scale: Int) -> NodeID {
    precondition(Self.timeoutScales.contains(scale), "invalid timeout scale")
    guard scale != timeoutScale else { return self }
    return NodeID(high: high, low: Self.scaleMark << 40 | UInt64(scale) << 32 | low & 0xFFFF_FFFF)
  }
}

extension Topology {
  /// The largest `timeoutScale` of any member.
  package var largestTimeoutScale: Int { members.compactMap { $0?.id.timeoutScale }.max() ?? 1 }
}
