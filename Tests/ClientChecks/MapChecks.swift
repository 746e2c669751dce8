import KVClient

// What maps can do beside plain reads and writes.
extension Checks {
  struct Page: Codable, Equatable {
    var tags: [String]
    var views: Int?
  }

  static func edits(_ kv: KVClient) async throws {
    let pages = kv.map("pages", of: Page.self)
    try await pages.update("a", to: Page(tags: ["one"]))
    try await pages.push("a", at: "/tags", "three")
    try await pages.add("a", at: "/tags/1", "two")
    expect(try await pages["a"]?.tags == ["one", "two", "three"])
    try await pages.patch(
      "a", [.test("/tags/0", "one"), .remove("/tags/0"), .move(from: "/tags/1", to: "/tags/0"), .add("/views", 7)])
    expect(try await pages["a"] == Page(tags: ["three", "two"], views: 7))
    await expectRefusal(409) { try await pages.patch("a", [.remove("/tags/0"), .test("/views", 8)]) }
    expect(try await pages["a"] == Page(tags: ["three", "two"], views: 7))

    expect(try await pages.exchange("a", for: Page(tags: [])) == Page(tags: ["three", "two"], views: 7))
    expect(try await pages.exchange("b", for: Page(tags: [])) == nil)
    expect(try await pages.take("a") == Page(tags: []))
    expect(try await pages.take("a") == nil)
  }

  static func counters(_ kv: KVClient) async throws {
    let rates = kv.map("rates", of: Int.self)
    for number in 1...3 { expect(try await rates.increment("ada", max: 3, ttl: .seconds(60)) == number) }
    await expectRefusal(409) { try await rates.increment("ada", max: 3, ttl: .seconds(60)) }
    await expectRefusal(409) { try await rates.increment("stock", by: -1, min: 0) }
    let pages = kv.map("pages", of: Page.self)
    try await pages.update("counted", to: Page(tags: [], views: 1))
    expect(try await pages.increment("counted", at: "/views", by: 2) == 3)
    expect(try await pages["counted"]?.views == 3)
  }

  static func timesToLive(_ kv: KVClient) async throws {
    let sessions = kv.map("cookies", of: String.self)
    let revision = try await sessions.update("s", to: "ada", ttl: .seconds(2))
    expect(try await sessions.touch("s", ttl: .seconds(600)))
    let entry = try await sessions.get("s", touch: .seconds(600))
    expect(entry?.value == "ada" && entry?.revision == revision)
    expect(try await sessions.get("none", touch: .seconds(1)) == nil)
    expect(try await !sessions.touch("none", ttl: .seconds(1)))

    // Watchers know the value by the same revision, though it has a new place in the log.
    var changes: KVChanges<String>.Iterator = sessions.changes().makeAsyncIterator()
    let first: KVChange<String>? = try await changes.next()
    expect(first?.revision == revision && first?.value == "ada")
    try await sessions.update("short", to: "x", ttl: .milliseconds(20))
    while let change: KVChange<String> = try await changes.next(), change.key != "short" || change.value != nil {}
    expect(try await sessions["s"] == "ada")
  }

  static func valuesWithoutExpiry(_ kv: KVClient) async throws {
    let numbers = kv.map("lasting", of: Int.self)
    try await numbers.configure(KVMapSettings(mode: .atomic, ttl: .milliseconds(20)))
    try await numbers.update("update", to: 1, ttl: .never)
    try await numbers.update(["bulk": 1], ttl: .never)
    try await numbers.update("exchange", to: 2, ttl: .seconds(600))
    expect(try await numbers.exchange("exchange", for: 1, ttl: .never) == 2)
    try await numbers.increment("increment", ttl: .never)
    _ = try await numbers.batch([.update("batch", to: 1, ttl: .never)])
    _ = try await numbers.getOrCompute("computed", ttl: .never) { 1 }
    // With the map's default, the earlier keys would expire before this one.
    try await numbers.update("brief", to: 1)
    while try await numbers["brief"] != nil { await Task.yield() }
    let keys = ["update", "bulk", "exchange", "increment", "batch", "computed"]
    expect(try await numbers.values(for: keys) == keys.map { _ in 1 })
  }

  static func listings(_ kv: KVClient) async throws {
    let scores = kv.map("scores", of: Int.self)
    let count = 2500
    try await withThrowingTaskGroup { group in
      for number in 0..<count { group.addTask { try await scores.update("p\(number)", to: number * 7 % count) } }
      try await group.waitForAll()
    }
    try await scores.update("other", to: -1)

    var keys: [String] = []
    for try await key in scores.keys(prefix: "p") { keys.append(key) }
    let all = (0..<count).map { "p\($0)" }
    expect(keys.count == count && Set(keys) == Set(all))

    keys = []
    for try await key in scores.keys(order: .key) { keys.append(key) }
    expect(keys == (all + ["other"]).sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) })

    var values: [Int] = []
    for try await item in scores.items(order: .number, isReversed: true) {
      values.append(item.value)
      if item.value == count - 1 { expect(try await scores.get(item.key)?.revision == item.revision) }
    }
    expect(values == (-1..<count).reversed())

    // A long value doesn't come with the others.
    let texts = kv.map("lengths", of: String.self)
    let long = String(repeating: "long", count: 50_000)
    try await texts.update("long", to: long)
    try await texts.update("short", to: "short")
    var found: [String: String] = [:]
    for try await item in texts.items() { found[item.key] = item.value }
    expect(found == ["long": long, "short": "short"])
    for try await _ in kv.map("nothing", of: String.self).items(order: .key) { expect(false) }
  }

  /// The map `bank` has the mode `atomic`.
  static func batches(_ kv: KVClient) async throws {
    let bank = kv.map("bank", of: Int.self)
    let first = try await bank.batch([.update("ann", to: 100), .update("bob", to: 0, if: .absent)])
    expect(first.count == 2 && first[0].value == nil)
    let moved = try await bank.batch([.increment("ann", by: -70, min: 0), .increment("bob", by: 70)])
    expect(moved.map(\.value) == [30, 70])
    await expectRefusal(409) {
      try await bank.batch([.increment("bob", by: 70), .increment("ann", by: -70, min: 0)])
    }
    let read = try await bank.batch([.get("ann"), .get("bob"), .get("eve")])
    expect(read.map(\.value) == [30, 70, nil] && read[1].revision == moved[1].revision && read[2].revision == nil)
    await expectConflict { try await bank.batch([.remove("ann", if: .revision(first[0].revision!)), .remove("bob")]) }
    // Its keys aren't where those of other maps are.
    expect(try await bank["ann"] == 30)
    expect(try await bank.increment("ann") == 31)
    expect(try await bank.get("ann", read: .linearizable)?.value == 31)
    var items: [String: Int] = [:]
    for try await item in bank.items() {
      items[item.key] = item.value
      expect(try await bank.get(item.key)?.revision == item.revision)
    }
    expect(items == ["ann": 31, "bob": 70])
    for try await change in bank.changes() where change.key == "bob" {
      expect(change.value == 70)
      break
    }
  }

  static func events(_ kv: KVClient, _ address: String) async throws {
    var seen: Set<KVEvent> = []
    for await event in kv.events {
      seen.insert(event)
      if seen.contains(where: { if case .changed(_, .active) = $0 { true } else { false } }) { break }
    }
    expect(seen.contains(.connected(address: address)))
    let other = try await KVClient(join: [address])
    let events = other.events
    other.close()
    for await _ in events {}
  }

  static func restores(_ kv: KVClient, _ address: String) async throws {
    let users = kv.map("restored", of: Int.self)
    struct Interrupted: Error {}
    do {
      try await kv.restoreIfNew { _ in throw Interrupted() }
      expect(false)
    } catch is Interrupted {}
    // Several clients at the same moment: one fills it, and the others wait for that.
    let filled = try await withThrowingTaskGroup { group in
      for _ in 0..<5 {
        group.addTask {
          let client = try await KVClient(join: [address])
          let isFirst = try await client.restoreIfNew { kv in
            for number in 0..<100 { try await kv.map("restored", of: Int.self).increment("\(number)") }
          }
          expect(try await client.map("restored", of: Int.self)["99"] == 1)
          return isFirst
        }
      }
      var filled = 0
      for try await isFirst in group where isFirst { filled += 1 }
      return filled
    }
    expect(filled == 1)
    expect(try await users["0"] == 1)
    expect(try await !kv.restoreIfNew { _ in expect(false) })
  }
}
