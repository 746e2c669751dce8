/// What a token permits; each role includes those before it.
@usableFromInline package enum AccessRole: UInt8, Comparable, Sendable {
  /// To read.
  case read = 1
  /// To write keys and messages.
  case write
  /// To change what maps and logs keep, and to give up lost nodes.
  case admin

  /// Whether a permits less than b.
  @inlinable package static func < (a: AccessRole, b: AccessRole) -> Bool { a.rawValue < b.rawValue }
}
