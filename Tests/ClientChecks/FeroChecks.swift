import KVClient

/// The examples in the article for users of fero, word for word: `test_client_library.py` compares them.
extension Checks {
  struct Session: Codable, Equatable {
    var user: String
    var visits = 0
    var tags: [String] = []
  }
  struct Team: Codable {
    var name: String
  }

  static func fero(_ address: String) async throws {
    let nodes = [address]
    let kv = try await KVClient(join: nodes)
    let sessions = kv.map("sessions", of: Session.self)
    let teams = kv.map("teams", of: Team.self)
    expect(try await teams["none"] == nil)
    let ada = Session(user: "Ada", tags: ["old"])

    try await sessions.update("42", to: ada)
    try await sessions.update("42", at: "/visits", to: 7)
    try await sessions.add("42", at: "/tags/0", "first")
    try await sessions.push("42", at: "/tags", "last")
    expect(try await sessions["42"] == Session(user: "Ada", visits: 7, tags: ["first", "old", "last"]))
    try await sessions.remove("42", at: "/tags/0")
    try await sessions.merge("42", ["user": "Ada Lovelace"])
    try await sessions.patch("42", [.replace("/visits", 8), .remove("/tags/0")])
    let expected = Session(user: "Ada Lovelace", visits: 8, tags: ["last"])
    let live = try await sessions.replica()
    expect(live["42"] == expected && live.dictionary == ["42": expected])
    try await sessions.update("42", to: ada, concern: .all)

    var cursor: KVCursor?
    for try await change in sessions.changes() {
      expect(change.key == "42" && change.value == ada && sessions.name == "sessions")
      cursor = change.cursor
      break
    }
    try await messages(sessions)
    try await sessions.remove("42")
    expect(try await sessions["42"] == nil)
    for try await change in sessions.changes(from: cursor) {
      if change.key == "42", change.value == nil { break }
    }

    for await event in kv.events {
      expect(!"\(event)".isEmpty)
      break
    }
    let short = try await KVClient(join: nodes, timeout: .seconds(5))
    short.close()
    kv.close()
    let mock = KVClient.inMemory()
    try await mock.restoreIfNew { kv in try await kv.map("sessions").update("42", to: ada) }
    expect(try await mock.map("sessions")["42"] == ada)
  }

  private static func messages(_ sessions: KVMap<Session>) async throws {
    let server = Task {
      try await sessions.handle("greet", of: String.self) { request in "\(request.body), \(request.key)" }
    }
    let reply: String = try await sessions.send("42", "greet", "Hello")
    expect(reply == "Hello, 42")
    try await sessions.send("42", "greet", "Hello", answer: .ack)
    try await sessions.send("42", "greet", "Hello", answer: .none)
    server.cancel()
  }
}
