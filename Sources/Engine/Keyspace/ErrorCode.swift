import Basics
import Wire

/// A stable name for the cause of a failure, so that clients need not read its message.
///
/// Nodes of all versions relay and save failures as a status and a message. So the node that responds derives the code.
enum ErrorCode: UInt8 {
  /// The status says it all.
  case general
  case lapsed, upgradeRequired, staleTicket, resultsFull, acknowledged

  @inline(never)
  init(_ status: Status, _ message: UnsafeRawBufferPointer) {
    let (first, second): (ErrorCode, ErrorCode) =
      switch status {
      case .conditionFailed: (.lapsed, .general)
      case .unavailable: (.upgradeRequired, .resultsFull)
      case .conflict: (.staleTicket, .general)
      case .keyReused: (.acknowledged, .general)
      default: (.general, .general)
      }
    self = first.matches(message) ? first : second.matches(message) ? second : .general
  }

  /// Compares the start of the message, which is the same in all versions.
  private func matches(_ message: UnsafeRawBufferPointer) -> Bool {
    let problem: Problem? =
      switch self {
      case .general: nil
      case .lapsed: .lapsed
      case .upgradeRequired: .needs(.sessions)
      case .staleTicket: .staleTicket
      case .resultsFull: .tooManyResults
      case .acknowledged: .acknowledged
      }
    return problem.map { message.starts(with: $0.message.prefix(36)) } ?? false
  }

  /// The member `code` of a JSON response.
  func name(_ status: Status) -> StaticString {
    switch (self, status.code) {
    case (.lapsed, _): "lapsed"
    case (.upgradeRequired, _): "upgrade-required"
    case (.staleTicket, _): "stale-ticket"
    case (.resultsFull, _): "results-full"
    case (.acknowledged, _): "acknowledged"
    case (_, 400): "invalid"
    case (_, 401): "unauthenticated"
    case (_, 403): "forbidden"
    case (_, 404): "not-found"
    case (_, 409): "conflict"
    case (_, 412): "condition-failed"
    case (_, 413), (_, 414), (_, 431): "too-large"
    case (_, 422): "key-reused"
    case (_, 429): "too-many-requests"
    case (_, 503): "unavailable"
    case (_, 504): "unknown-outcome"
    case (_, 507): "out-of-memory"
    default: "error"
    }
  }
}
