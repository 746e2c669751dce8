import KVClient

extension Checks {
  static func ranges(_ kv: KVClient) async throws {
    let scores = kv.map("ranked", of: Int.self)
    try await scores.update(Dictionary(uniqueKeysWithValues: (1000..<3500).map { ("p\($0)", $0) }))
    func keys(_ range: KVRange) async throws -> [String] {
      try await scores.keys(in: range, read: .linearizable).reduce(into: []) { $0.append($1) }
    }
    expect(try await keys(KVRange(prefix: "p", order: .any)).sorted() == (1000..<3500).map { "p\($0)" })
    expect(try await keys(KVRange(after: "p1004", before: "p3")) == (1005..<3000).map { "p\($0)" })
    expect(try await keys(KVRange(prefix: "p2", order: .number, isReversed: true, limit: 2)) == ["p2999", "p2998"])
    let higher = KVRange(order: .number, isReversed: true, before: .init("p3490", number: 3490))
    expect(try await scores.count(in: higher, read: .committed) == 9)

    await expectRefusal(400) { try await scores.removeAll(prefix: "") }
    expect(try await scores.removeAll(prefix: "p1") == 1000)
    try await scores.configure(KVMapSettings(mode: .atomic))
    try await scores.update("visible", to: 1)
    expect(try await scores.removeMap() == 1501)
    expect(try await scores.settings() == KVMapSettings())
    expect(try await scores.count(read: .committed) == 0)

    let log = kv.log("ranked", of: Int.self)
    for number in 1...5 { try await log.append(number) }
    expect(try await log.messages(last: 2).first { _ in true }?.value == 4)
  }
}
