import Basics

/// Who may do what on a core.
package struct AccessState {
  /// The tokens and permitted origins.
  package let table: AccessTable
  /// Whether tokens are asked for.
  package let isGuarded: Bool

  init(_ table: AccessTable) {
    self.table = table
    isGuarded = table.isGuarded
  }
}

extension Problem {
  package static var noToken: Problem {
    Problem(.unauthenticated, "A token is required. Send it as Authorization: Bearer TOKEN.")
  }
  package static var unknownToken: Problem {
    Problem(
      .unauthenticated, "The token is invalid or has been revoked: it is not in this node's --token-file.")
  }
  static var needsWrite: Problem {
    Problem(.forbidden, "The token is read-only. This request requires the role write or admin.")
  }
  static var needsAdmin: Problem { Problem(.forbidden, "This request requires a token with the role admin.") }
  static var otherMaps: Problem {
    Problem(
      .forbidden, "The token does not grant access to this map or log. See its name prefixes in --token-file.")
  }
  static var someMaps: Problem {
    Problem(.forbidden, "The token is limited to some maps. This request requires a token for all maps.")
  }
}
