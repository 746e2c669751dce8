import KVClient

extension Checks {
  static func mapSettings(_ kv: KVClient) async throws {
    let accounts = kv.map("configured", of: Int.self)
    expect(try await accounts.settings() == KVMapSettings())
    try await accounts.update("before", to: 1)
    await expectRefusal(409) { _ = try await accounts.batch([.increment("ann", by: 5)]) }

    let settings = {
      var settings = KVMapSettings(mode: .atomic, ttl: .seconds(5400), replicas: 1, history: 1 << 20)
      (settings.evict, settings.quota) = (false, 1 << 30)
      (settings.lease, settings.read, settings.cacheControl) = (true, .committed, #"private="a""#)
      return settings
    }()
    try await accounts.configure(settings)
    expect(try await accounts.settings() == settings)
    try await accounts.updateSettings(.ttl(.seconds(7)), .quota(nil), .lease(false), .read(.local), .cacheControl(nil))
    var patched = settings
    (patched.ttl, patched.quota) = (.seconds(7), nil)
    (patched.lease, patched.read, patched.cacheControl) = (false, .local, nil)
    expect(try await accounts.settings() == patched)
    try await accounts.updateSettings(.ttl(settings.ttl), .quota(settings.quota))
    try await accounts.updateSettings(.lease(true), .read(.committed), .cacheControl(settings.cacheControl))
    _ = try await accounts.batch([.increment("ann", by: 5)])
    expect(try await accounts["ann"] == 5)
    expect(try await accounts["before"] == nil)

    for invalid in [KVMapSettings(replicas: 0), KVMapSettings(replicas: 4), KVMapSettings(history: -1)] {
      await expectRefusal(400) { try await accounts.configure(invalid) }
    }
    await expectRefusal(400) { try await kv.map("default", of: Int.self).configure(KVMapSettings(mode: .cache)) }
    await expectRefusal(400) { _ = try await kv.map("no name", of: Int.self).settings() }
    expect(try await accounts.settings() == settings)

    try await accounts.configure(KVMapSettings(ttl: .seconds(60)))
    expect(try await accounts["ann"] == 5)
    try await accounts.configure(KVMapSettings(mode: .replicated, ttl: .milliseconds(20)))
    expect(try await accounts["before"] == 1)
    try await accounts.update("brief", to: 1)
    let deadline = ContinuousClock.now + .seconds(10)
    while try await accounts["brief"] != nil, ContinuousClock.now < deadline { await Task.yield() }
    expect(try await accounts["brief"] == nil)
    expect(try await accounts["before"] == 1)

    try await accounts.configure(KVMapSettings(mode: .cache))
    try await accounts.update("cached", to: 2)
    expect(try await accounts["cached"] == 2)
    expect(try await accounts.settings().mode == .cache)
    await expectRefusal(400) { try await accounts.replica() }

    await expectRefusal(400) { try await accounts.update("cached", to: 3, concern: .synced) }
    var synced = KVMapSettings(mode: .replicated)
    synced.sync = true
    try await accounts.configure(synced)
    expect(try await accounts.settings().sync)
    synced.mode = .cache
    await expectRefusal(400) { [synced] in try await accounts.configure(synced) }
  }

  /// Several instances configure the same maps at once, and use them immediately.
  static func concurrentSettings(_ addresses: String) async throws {
    let instances = 4
    try await withThrowingTaskGroup { group in
      for _ in 0..<instances {
        group.addTask {
          let kv = try await KVClient(join: addresses.split(separator: ",").map(String.init))
          for number in 0..<20 {
            let map = kv.map("bank\(number)", of: Int.self)
            try await map.configure(KVMapSettings(mode: .atomic))
            try await map.increment("plain")
            _ = try await map.batch([.increment("batched", by: 1)])
          }
        }
      }
      try await group.waitForAll()
    }
    let kv = try await connect(addresses)
    for number in 0..<20 {
      for key in ["plain", "batched"] {
        expect(try await kv.map("bank\(number)", of: Int.self).get(key, read: .linearizable)?.value == instances)
      }
    }
  }
}
