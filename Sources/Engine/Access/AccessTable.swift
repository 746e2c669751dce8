import ServerWire
import Wire

/// What the bearer of one token may do.
package struct AccessGrant: Sendable {
  /// The token's code; the token itself is kept nowhere.
  let code: BeaconCode
  let role: AccessRole
  /// How the names of its maps and logs begin; none for all maps and logs.
  package let prefixes: [[UInt8]]
  /// See `AccessTable.Token.sessionKey`.
  package let sessionKey: BeaconKey?

  /// Whether it is good for a map or log of this name.
  func covers(_ name: UnsafeRawBufferPointer) -> Bool {
    prefixes.isEmpty || prefixes.contains { name.count >= $0.count && name.starts(with: $0) }
  }

  /// Whether it permits all that another does.
  func includes(_ other: AccessGrant) -> Bool {
    guard role >= other.role else { return false }
    return other.prefixes.isEmpty ? prefixes.isEmpty : other.prefixes.allSatisfy { $0.withUnsafeBytes(covers) }
  }
}

/// Who may do what: the tokens of a node, and the pages of other origins that browsers may let write.
package struct AccessTable: Sendable {
  /// A token as the operator has it.
  package struct Token {
    /// What its bearer sends.
    package let text: [UInt8]
    /// What that permits.
    package let role: AccessRole
    /// How the names of its maps and logs begin; none for all.
    package let prefixes: [[UInt8]]
    /// Signs its sessions. It is derived from the text alone, so all nodes have the same. Without one there are none.
    package let sessionKey: BeaconKey?

    package init(text: [UInt8], role: AccessRole, prefixes: [[UInt8]] = [], sessionKey: BeaconKey? = nil) {
      self.sessionKey = sessionKey
      self.text = text
      self.role = role
      self.prefixes = prefixes
    }
  }

  /// Makes the codes of tokens: a keyed hash that is the process's secret, so that nobody can compute them.
  private let hash: BeaconKey?
  private let grants: [AccessGrant]
  /// Positions in `grants`, by the first half of the code.
  private var positions: [UInt64: [Int]] = [:]
  /// Origins as browsers send them, in small letters; `*` for all.
  let origins: [[UInt8]]

  /// A table that lets everybody do everything, except pages of other origins.
  package init(origins: [[UInt8]] = []) {
    hash = nil
    grants = []
    self.origins = origins
  }

  /// - Parameter hash: the same for all tables of a process, so that connections can be looked up in the next one.
  package init(_ tokens: [Token], hash: BeaconKey, origins: [[UInt8]] = []) {
    self.hash = hash
    grants = tokens.map { token in
      AccessGrant(
        code: token.text.withUnsafeBytes { hash.code($0) }, role: token.role, prefixes: token.prefixes,
        sessionKey: token.sessionKey)
    }
    self.origins = origins
    for (position, grant) in grants.enumerated() { positions[grant.code.first, default: []].append(position) }
  }

  /// Whether tokens are asked for.
  package var isGuarded: Bool { hash != nil }

  /// What the bearer of a token may do; nil if nobody knows it.
  package func grant(for token: UnsafeRawBufferPointer) -> AccessGrant? { hash.flatMap { find($0.code(token)) } }

  /// What the token of a session may do; nil if nobody knows it.
  func grant(for session: Session) -> AccessGrant? {
    grants.first { $0.sessionKey.map { session.isSigned(by: $0) } == true }
  }

  /// Whether a token still permits all that it did.
  func upholds(_ grant: AccessGrant) -> Bool { find(grant.code)?.includes(grant) == true }

  /// The grant with this code. Codes come from a secret hash, so the time of a lookup reveals nothing about tokens.
  func find(_ code: BeaconCode) -> AccessGrant? {
    positions[code.first]?.last { grants[$0].code.isEqual(to: code) }.map { grants[$0] }
  }
}
