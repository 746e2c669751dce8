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
    Problem(401, "This node wants a token. Send it as Authorization: Bearer TOKEN.")
  }
  static var unknownToken: Problem {
    Problem(401, "This node doesn't know the token, or not any more: it isn't in the file of --token-file.")
  }
  static var needsWrite: Problem {
    Problem(403, "The token may only read. This takes one with the role write or admin.")
  }
  static var needsAdmin: Problem { Problem(403, "This takes a token with the role admin.") }
  static var otherMaps: Problem {
    Problem(403, "The token is for other maps and logs: those whose names begin as its line in --token-file says.")
  }
  static var someMaps: Problem { Problem(403, "The token is for some maps only. This takes one for all.") }
}
