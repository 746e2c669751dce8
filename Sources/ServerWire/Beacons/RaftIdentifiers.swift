/// A term of the control plane. Each has at most one leader (Ongaro and Ousterhout 2014, section 5.1).
@frozen package struct Term: Equatable, Hashable, Comparable, Sendable {
  package let rawValue: UInt64

  @inlinable package init(_ rawValue: UInt64) { self.rawValue = rawValue }

  /// The term after this one.
  @inlinable package var next: Term { Term(rawValue &+ 1) }

  // Written out, as that of `UniqueID`, and the default comparisons too.
  @inlinable package static func == (a: Term, b: Term) -> Bool { a.rawValue == b.rawValue }
  @inlinable package static func != (a: Term, b: Term) -> Bool { !(a == b) }
  @inlinable package static func < (a: Term, b: Term) -> Bool { a.rawValue < b.rawValue }
  @inlinable package static func > (a: Term, b: Term) -> Bool { a.rawValue > b.rawValue }
  @inlinable package static func <= (a: Term, b: Term) -> Bool { a.rawValue <= b.rawValue }
  @inlinable package static func >= (a: Term, b: Term) -> Bool { a.rawValue >= b.rawValue }
}

/// The place of an entry in the control plane's log, counted from 1; 0 is before the first.
@frozen package struct LogIndex: Equatable, Hashable, Comparable, Sendable {
  package let rawValue: UInt64

  @inlinable package init(_ rawValue: UInt64) { self.rawValue = rawValue }

  /// The place after this one.
  @inlinable package var next: LogIndex { LogIndex(rawValue &+ 1) }
  /// The place before this one; 0 stays 0.
  @inlinable package var previous: LogIndex { LogIndex(rawValue == 0 ? 0 : rawValue &- 1) }

  /// How many places this one lies behind `earlier`, which must not be later.
  @inlinable package func distance(from earlier: LogIndex) -> Int { Int(rawValue - earlier.rawValue) }
  /// The place `count` entries on.
  @inlinable package func advanced(by count: Int) -> LogIndex { LogIndex(rawValue &+ UInt64(count)) }

  // As those of `Term`.
  @inlinable package static func == (a: LogIndex, b: LogIndex) -> Bool { a.rawValue == b.rawValue }
  @inlinable package static func != (a: LogIndex, b: LogIndex) -> Bool { !(a == b) }
  @inlinable package static func < (a: LogIndex, b: LogIndex) -> Bool { a.rawValue < b.rawValue }
  @inlinable package static func > (a: LogIndex, b: LogIndex) -> Bool { a.rawValue > b.rawValue }
  @inlinable package static func <= (a: LogIndex, b: LogIndex) -> Bool { a.rawValue <= b.rawValue }
  @inlinable package static func >= (a: LogIndex, b: LogIndex) -> Bool { a.rawValue >= b.rawValue }
}
