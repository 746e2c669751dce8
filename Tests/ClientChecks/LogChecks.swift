import KVClient

extension Checks {
  static func logAdministration(_ kv: KVClient) async throws {
    try await readingToTheEnd(kv.log("finite"))
    try await retention(kv.log("retained"))
    try await deletion(kv.log("deleted"))
  }

  private static func values(_ messages: KVMessages<Int>) async throws -> [Int] {
    try await messages.reduce(into: []) { $0.append($1.value) }
  }

  private static func readingToTheEnd(_ log: KVLog<Int>) async throws {
    expect(try await values(log.messages(follows: false)).isEmpty)
    for number in 1...1100 { try await log.append(number) }
    expect(try await values(log.messages(last: 2, follows: false)) == [1099, 1100])
    for position in [1101, 5000, .max] {
      expect(try await values(log.messages(from: position, follows: false)).isEmpty)
    }
    // A message that is appended between two pages is not part of the sequence.
    var last: Int = 1
    for try await message in log.messages(from: 2, follows: false) {
      if last == 1 { try await log.append(0) }
      last += 1
      expect(message.value == last)
    }
    expect(last == 1100)
  }

  private static func retention(_ log: KVLog<Int>) async throws {
    func keeps(_ expected: [Int]) async throws {
      let end: ContinuousClock.Instant = .now + .seconds(30)
      while try await values(log.messages(follows: false)) != expected { expect(.now < end) }
    }
    await expectRefusal(400) { try await log.configure(KVLogRetention(messages: 0)) }
    await expectRefusal(400) { try await log.configure(KVLogRetention(age: .zero)) }
    try await log.configure(KVLogRetention(messages: 2, bytes: 1 << 20))
    for number in 1...4 { try await log.append(number) }
    try await keeps([3, 4])
    expect(try await log.messages(from: 1).first { _ in true }?.followsGap == true)
    try await log.configure(KVLogRetention())
    try await log.append(5)
    try await keeps([3, 4, 5])
    try await log.configure(KVLogRetention(age: .milliseconds(1)))
    try await keeps([])
    expect(try await log.append(6) == 6)
  }

  private static func deletion(_ log: KVLog<Int>) async throws {
    expect(try await !log.delete())
    try await log.queue("workers").create()
    try await log.append(7)
    var reader: KVMessages<Int>.Iterator = log.messages().makeAsyncIterator()
    expect(try await reader.next()?.value == 7)
    expect(try await log.delete())
    await expectRefusal(404) { try await log.queue("workers").status() }
    expect(try await [log.append(8), log.append(9)] == [1, 2])
    let next: KVMessage<Int>? = try await reader.next()
    expect(next?.value == 8 && next?.position == 1 && next?.followsGap == true)
  }
}
