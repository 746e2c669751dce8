import KVClient

// Errors and limits. Each limit is tested on both sides of its boundary.
extension Checks {
  /// `String(repeating:count:)` takes a second for the largest value.
  static func text(_ count: Int) -> String {
    String(unsafeUninitializedCapacity: count) {
      $0.initialize(repeating: UInt8(ascii: "x"))
      return count
    }
  }

  static func invalidNames(_ kv: KVClient) async throws {
    for name in ["app:users", "my users", "-a", "ä", text(201)] {
      let (map, log) = (kv.map(name, of: Int.self), kv.log(name, of: Int.self))
      await expectRefusal(400) { try await map["a"] }
      await expectRefusal(400) { try await map.update("a", to: 1) }
      await expectRefusal(400) { try await map.get(["a", "b"]) }
      await expectRefusal(400) { for try await _ in map.keys() {} }
      await expectRefusal(400) { try await map.replica() }
      await expectRefusal(400) { try await log.append(1) }
      await expectRefusal(400) { try await withTimeLimit { for try await _ in log.messages() { break } } }
      await expectRefusal(400) { try await kv.map("named", of: Int.self).send("a", name, 1, answer: .ack) }
    }
    let numbers = kv.map("named", of: Int.self)
    await expectRefusal(400) { try await numbers.send("a", "write", 1, answer: .ack) }
    await expectRefusal(400) { try await numbers.send("a", "", 1, answer: .ack) }
    await expectRefusal(400) { try await withTimeLimit { try await numbers.handle("a b", of: Int.self) { _ in } } }
    for name in ["A.b_c-9", text(200)] {
      try await kv.map(name).update("a", to: 1)
      expect(try await kv.log(name).append(1) == 1)
    }
    let unnamed: KVMap<Int> = kv.map("")
    try await unnamed.update("unnamed", to: 1)
    await expectRefusal(400) { try await unnamed.removeAll(prefix: "unnamed") }
    await expectRefusal(400) { try await unnamed.removeMap() }
    expect(try await kv.map("default")["unnamed"] == 1)
    expect(try await unnamed.getOrCompute("computed") { 2 } == 2)
  }

  static func sizeLimits(_ kv: KVClient) async throws {
    let (texts, mebibyte) = (kv.map("sizes", of: String.self), 1 << 20)
    try await texts.update(text(16 << 10), to: "")
    await expectRefusal(414) { try await texts.update(text(16 << 10 + 1), to: "") }
    await expectRefusal(414) { try await texts[text(16 << 10 + 1)] }
    await expectRefusal(400) { try await texts[""] }
    try await texts.update("largest", to: text(64 * mebibyte))
    expect(try await texts.remove("largest"))
    await expectRefusal(413) { try await texts.update("largest", to: text(64 * mebibyte + 1)) }

    try await texts.update("json", to: "[1,\"\(text(mebibyte - 6))\"]")
    expect(try await texts.touch("json", ttl: .seconds(60)))
    expect(try await texts.get("json", at: "/0") == 1)
    expect(try await texts.increment("json", at: "/0") == 2)
    await expectRefusal(413) { try await texts.update("json", at: "/0", to: 10) }
    try await texts.update("json", to: "[1,\"\(text(mebibyte - 5))\"]")
    await expectRefusal(413) { try await texts.touch("json", ttl: .seconds(60)) }
    await expectRefusal(413) { try await texts.get("json", at: "/0", as: Int.self) }
    await expectRefusal(413) { try await texts.increment("json", at: "/0") }
    await expectRefusal(413) { try await texts.remove("json", at: "/1") }

    let log = kv.log("sizes", of: String.self)
    expect(try await log.append(text(mebibyte)) == 1)
    await expectRefusal(413) { try await log.append(text(mebibyte + 1)) }
    await expectRefusal(413) { try await kv.map("unchecked").update("a", to: text(mebibyte + 1)) }
  }

  /// The limit of 4 KiB includes the key, the map's name, the expiry and other overhead.
  static func oldValueLimit(_ kv: KVClient) async throws {
    let texts = kv.map("old", of: String.self)
    for (ttl, isTouched, limit) in [(nil, false, 4042), (Duration.seconds(60), false, 4034), (nil, true, 4022)] {
      for count in [limit, limit + 1] {
        try await texts.update("k", to: text(count), ttl: ttl)
        if isTouched { try await texts.touch("k", ttl: .seconds(60)) }
        expect(try await texts.exchange("k", for: text(count)) == text(count))
        expect(try await texts.take("k") == text(count))
      }
    }
    try await texts.update("k", to: text(2 << 20))
    await expectRefusal(413) { try await texts.exchange("k", for: "") }
    await expectConflict { try await texts.take("k", if: .absent) }
    expect(try await texts.take("k") == text(2 << 20))
    expect(try await texts["k"] == nil)
  }

  static func invalidEdits(_ kv: KVClient) async throws {
    let texts = kv.map("edited", of: String.self)
    try await texts.update(["word": "word", "empty": "", "json": #"{"a":"b"}"#, "max": "\(Int.max)"])
    await expectRefusal(409) { try await texts.increment("empty") }
    await expectRefusal(409) { try await texts.increment("max") }
    await expectRefusal(409) { try await texts.increment("json", at: "/a") }
    await expectRefusal(400) { try await texts.increment("n", min: 2, max: 1) }
    await expectRefusal(409) { try await texts.get("word", at: "/a", as: Int.self) }
    await expectRefusal(409) { try await texts.update("word", at: "/a", to: 1) }
    await expectRefusal(400) { try await texts.get("json", at: "a", as: String.self) }
    await expectRefusal(400) { try await texts.update("json", at: "a", to: 1) }
    await expectRefusal(404) { try await texts.push("none", 1) }
    try await texts.update("marked", to: "\u{FEFF}{\"a\":1}")
    expect(try await texts.increment("marked", at: "/a") == 2)
    expect(try await kv.map("edited", of: [UInt8].self)["marked"] == Array("\u{FEFF}{\"a\":2}".utf8))
  }

  static func batchRules(_ kv: KVClient) async throws {
    for name in ["default", "ordinary", "checked"] {
      await expectRefusal(409) { try await kv.map(name, of: Int.self).batch([.update("batched", to: 1)]) }
    }
    // Only the final state of a key has a revision.
    let bank = kv.map("bank", of: Int.self)
    let results = try await bank.batch([.update("r", to: 1), .get("r"), .increment("r"), .get("r")])
    let revision = try await bank.get("r")!.revision
    expect(results.map(\.revision) == [nil, nil, revision, revision] && results.map(\.value) == [nil, 1, 2, 2])
    await expectConflict { try await bank.batch([.increment("r"), .remove("r", if: .revision(revision))]) }
    await expectRefusal(400) { try await bank.batch([.increment("r", min: 2, max: 1)]) }
    await expectRefusal(414) { try await bank.batch([.increment("r"), .get(text(16 << 10 + 1))]) }
    expect(try await bank["r"] == 2)
    // A batch that was applied returns, even if its results have another type.
    let lists: KVMap<[Int]> = kv.map("bank")
    let applied: [KVResult<[Int]>] = try await lists.batch([.increment("r"), .get("r")])
    expect(applied.allSatisfy { $0.value == nil && $0.decodingError is DecodingError })
    await expectError(matching: { $0 is DecodingError }, { try await lists.batch([.get("r")]) })
    expect(try await bank["r"] == 3)
  }

  static func batchLimits(_ kv: KVClient) async throws {
    let bank = kv.map("bank", of: String.self)
    _ = try await bank.batch([.update("k", to: text(32_733))])
    await expectRefusal(413) { try await bank.batch([.update("k", to: text(32_734))]) }
    // Results beyond 4 KiB are not kept for retries, but are returned.
    expect(try await bank.batch([.increment("large"), .get("k")]).map(\.value) == ["1", text(32_733)])
    expect(try await bank.batch([.get("k")]).first?.value == text(32_733))
    _ = try await bank.batch((0..<110).map { .update("n\($0)", to: "") })
    await expectRefusal(413) { try await bank.batch([.remove("r")] + Array(repeating: .get("k"), count: 40)) }
    expect(try await bank["r"] != nil)
  }

  static func handlerErrors(_ kv: KVClient) async throws {
    let texts = kv.map("failing", of: String.self)
    let worker = Task {
      try await texts.handle("do", of: String.self) { request in
        if request.body == "verbose" {
          throw KVError.refused(status: 422, reason: "x" + String(repeating: "ä", count: 200))
        }
        if request.body == "missing" { throw KVError.refused(status: 404, reason: "No.") }
        if request.body == "nonstandard" { throw KVError.refused(status: 499, reason: "No.") }
        if request.body == "reserved" { throw KVError.refused(status: 503, reason: "No.") }
        if request.body == "remove" { request.value = nil }
        return text(Int(request.body) ?? 0)
      }
    }
    defer { worker.cancel() }
    do {
      try await texts.send("k", "do", "verbose") as Void
      expect(false)
    } catch KVError.refused(422, let reason) {
      expect(reason == "x" + String(repeating: "ä", count: 149))
    }
    await expectRefusal(404) { try await texts.send("k", "do", "missing") as Void }
    await expectRefusal(503) { try await texts.send("k", "do", "reserved") as Void }
    await expectRefusal(500) { try await texts.send("k", "do", "nonstandard") as Void }
    expect(try await texts.send("k", "do", "4067") == text(4067))
    await expectRefusal(413) { try await texts.send("k", "do", "4068") as Void }
    try await texts.send("k", "do", text(1 << 20)) as Void
    await expectRefusal(413) { try await texts.send("k", "do", text(1 << 20 + 1)) as Void }
    try await texts.update("k", to: text(1 << 20 + 1))
    await expectRefusal(413) { try await texts.send("k", "do", "0") as Void }
    try await texts.update("k", to: text(1 << 20))
    try await texts.send("k", "do", "remove") as Void
    expect(try await texts["k"] == nil)
  }

  static func readPositions(_ kv: KVClient) async throws {
    let log = kv.log("positions", of: Int.self)
    let reader = Task { try await log.messages(from: 500).first { _ in true } }
    for number in 1...500 { try await log.append(number) }
    expect(try await reader.value?.position == 500)

    let other = KVClient.inMemory().map("few", of: Int.self)
    try await other.update("a", to: 1)
    let foreign = try await other.changes().first { _ in true }!.cursor
    await expectRefusal(410) {
      try await withTimeLimit { for try await _ in kv.map("few", of: Int.self).changes(from: foreign) { break } }
    }
  }
}
