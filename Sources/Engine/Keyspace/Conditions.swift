import Basics
import ServerWire
import Wire

/// Why the conditions of an operation are not met.
enum ConditionFailure {
  case malformed
  /// If-Match, of a key that has no value or another revision.
  case missing, changed
  /// If-Match names the current revision, but with `W/`.
  case weak
  /// If-None-Match names the current revision.
  case excluded

  var problem: Problem {
    switch self {
    case .malformed: .badEntityTags
    case .missing: .nothingToMatch
    case .changed: .preconditionFailed
    case .weak:
      Problem(.conditionFailed, "If-Match has a weak ETag, probably from a proxy that compresses. Send it without W/.")
    case .excluded: .hasValue
    }
  }
}

extension OperationOptions {
  /// Evaluates If-Match, then If-None-Match (RFC 9110, section 13.2.2). Returns nil if both hold.
  ///
  /// - Parameter current: nil if the key has no value.
  func checkConditions(against current: Revision?) -> ConditionFailure? {
    if !ifMatch.isEmpty {
      guard let matches = EntityTagCondition.matches(ifMatch.bytes, current: current, weak: false) else {
        return .malformed
      }
      if !matches, EntityTagCondition.matches(ifMatch.bytes, current: current, weak: true) == true { return .weak }
      if !matches { return current == nil ? .missing : .changed }
    }
    guard !ifNoneMatch.isEmpty else { return nil }
    guard let matches = EntityTagCondition.matches(ifNoneMatch.bytes, current: current, weak: true) else {
      return .malformed
    }
    return matches ? .excluded : nil
  }
}

extension EntityTagCondition {
  /// `matches` over a span.
  static func matches(_ text: RawSpan, current: Revision?, weak: Bool) -> Bool? {
    text.withText { matches($0, $1, current: current, weak: weak) }
  }
}
