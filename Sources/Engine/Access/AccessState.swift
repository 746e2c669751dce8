/// Who may do what on a core.
struct AccessState {
  let table: AccessTable
  /// Whether tokens are asked for.
  let isGuarded: Bool

  init(_ table: AccessTable) {
    self.table = table
    isGuarded = table.isGuarded
  }
}

extension Problem {
  static var noToken: Problem {
    Problem(.unauthenticated, "This node wants a token. Send it as Authorization: Bearer TOKEN.")
  }
  static var unknownToken: Problem {
    Problem(
      .unauthenticated, "This node doesn't know the token, or not any more: it isn't in the file of --token-file.")
  }
  static var needsWrite: Problem {
    Problem(.forbidden, "The token may only read. This takes one with the role write or admin.")
  }
  static var needsAdmin: Problem { Problem(.forbidden, "This takes a token with the role admin.") }
  static var otherMaps: Problem {
    Problem(
      .forbidden, "The token is for other maps and logs: those whose names begin as its line in --token-file says.")
  }
  static var someMaps: Problem { Problem(.forbidden, "The token is for some maps only. This takes one for all.") }
}
