/// A cause of failure that has a code of its own. The numbers are on the wire; see "Errors" in `docs/http.md`.
package enum ClientErrorCode: UInt32, CaseIterable, Sendable {
  case lapsed = 1
  case upgradeRequired, staleTicket, resultsFull, acknowledged

  /// The name that HTTP responses use.
  package var name: String {
    switch self {
    case .lapsed: "lapsed"
    case .upgradeRequired: "upgrade-required"
    case .staleTicket: "stale-ticket"
    case .resultsFull: "results-full"
    case .acknowledged: "acknowledged"
    }
  }

  /// Recognizes the message of a node before 0.5.0, which sends no codes.
  init?(status: Int, legacyMessage message: [UInt8]) {
    switch status {
    case 412 where message.starts(with: "An earlier attempt applied".utf8): self = .lapsed
    case 412 where message.starts(with: "This was applied by an earlier attempt".utf8): self = .lapsed
    case 503 where message.starts(with: "Not applied: this feature requires version".utf8): self = .upgradeRequired
    case 503 where message.starts(with: "Not applied: there is no memory to keep the result".utf8): self = .resultsFull
    default: return nil
    }
  }

  /// Appends the code to a message. The cases of the public `KVError` are frozen, and have no other field for it.
  package func tagging(_ message: String) -> String { "\(message) [\(name)]" }

  /// Reads the code that `tagging` has appended.
  package init?(taggedIn message: String) {
    guard let code: ClientErrorCode = Self.allCases.first(where: { message.hasSuffix($0.tagging("")) }) else {
      return nil
    }
    self = code
  }
}
