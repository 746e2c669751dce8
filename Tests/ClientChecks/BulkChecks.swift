import KVClient

// Many keys at once.
extension Checks {
  static func bulk(_ kv: KVClient) async throws {
    let texts = kv.map("bulk", of: String.self)
    // Values longer than a frame, and empty ones, come with the others.
    var all = Dictionary(uniqueKeysWithValues: (0..<3000).map { ("k\($0)", String(repeating: "ä", count: $0 % 50)) })
    all["long"] = String(repeating: "long", count: 50_000)
    try await texts.update(all)
    expect(try await texts.get(Array(all.keys) + ["none", "k1"]) == all)
    expect(try await texts.get(["none"]).isEmpty)
    expect(try await texts.get([]).isEmpty)
    let asked = ["none", "k1"] + all.keys + ["k1"]
    expect(try await texts.values(for: asked) == asked.map { all[$0] })
    expect(try await texts.values(for: []).isEmpty)
    expect(try await texts["k7"] == all["k7"])
    let bytes = try await kv.map("bulk", of: [UInt8].self).get(["k1", "k2"], read: .linearizable)
    expect(bytes == ["k1": Array("ä".utf8), "k2": Array("ää".utf8)])
    expect(try await texts.remove(["k1", "k2", "none"]) == 2)
    expect(try await texts.get(["k1", "k2", "k3"]) == ["k3": "äää"])

    let users = kv.map("bulk-users", of: User.self)
    let known = ["ada": User(name: "Ada", age: 36), "grace": User(name: "Grace")]
    try await users.update(known, concern: .all, ttl: .seconds(60))
    expect(try await users.get(["ada", "grace", "eve"]) == known)
    // A value that is null is there.
    let ages = kv.map("bulk-ages", of: Int?.self)
    try await ages.update(["ada": 36, "grace": nil])
    expect(try await ages.values(for: ["ada", "grace", "eve"]) == [36, .some(nil), nil])
    expect(try await ages.get(["ada", "grace", "eve"]) == ["ada": 36, "grace": nil])

    await expectRefusal(400) { try await texts.update(["k3": "new", "": "x"]) }
    expect(try await texts["k3"] == "äää")
    let cancelled = Task { try await texts.get(Array(all.keys)) }
    cancelled.cancel()
    _ = await cancelled.result
  }

  /// The map `bank` has the mode `atomic`, so its keys aren't where those of others are.
  static func bulkErrors(_ kv: KVClient) async throws {
    let bank = kv.map("bank", of: Int.self)
    try await bank.update(["eve": 1, "joe": 2])
    expect(try await bank.get(["eve", "joe"]) == ["eve": 1, "joe": 2])
    expect(try await bank.remove(["eve", "joe"]) == 2)

    // One value is longer than nodes permit. The others are written.
    let blobs = kv.map("blobs", of: [UInt8].self)
    do {
      try await blobs.update(["a": [1], "b": [UInt8](repeating: 0, count: 70 << 20), "c": [3]])
      expect(false)
    } catch let error as KVPartialError {
      guard case .refused(413, _)? = error.errors["b"] else { return expect(false) }
      expect(error.errors.count == 1)
    }
    expect(try await blobs.get(["a", "b", "c"]) == ["a": [1], "c": [3]])
  }
}
