/// An answer that waits. It names nothing any more once the answer was given, so a late word about it does no harm.
package struct WaitToken: Equatable, Hashable, Sendable {
  /// Its place in the table plus one, and that place's generation above it; 0 for none.
  package let rawValue: UInt64

  package init(rawValue: UInt64) { self.rawValue = rawValue }

  /// Of nobody.
  package static var none: WaitToken { WaitToken(rawValue: 0) }

  package init(index: Int, generation: UInt32) { rawValue = UInt64(generation) << 32 | UInt64(index + 1) }

  /// The slot of the pending operation.
  package var index: Int { Int(truncatingIfNeeded: rawValue & 0xFFFF_FFFF) - 1 }
  package var generation: UInt32 { UInt32(truncatingIfNeeded: rawValue >> 32) }
}
