import KVClient

extension Checks {
  static func queues(_ kv: KVClient) async throws {
    let queue: KVQueue<Int> = kv.log("queued").queue("workers")
    await expectRefusal(404) { try await queue.take(wait: .seconds(30)) }
    await expectRefusal(400) { try await kv.log("queued", of: Int.self).queue("a\nop=delete").create() }
    try await queue.create(timeout: .seconds(60), attempts: 2)
    expect(try await queue.take(wait: .milliseconds(20)).isEmpty)
    try await redelivery(queue)
    try await manyJobs(queue)
    expect(try await queue.delete())
    expect(try await !queue.delete())
    try await jobValues(kv)
  }

  private static func redelivery(_ queue: KVQueue<Int>) async throws {
    async let waiting: [KVJob<Int>] = queue.take(wait: .seconds(30))
    expect(try await queue.status().timeout == .seconds(60))
    try await queue.add(7)
    let first: KVJob<Int> = try await waiting[0]
    expect(try (first.value, first.position, first.attempt) == (7, 1, 1))
    expect(try await queue.take().isEmpty)
    try await first.touch(ttl: .milliseconds(20))
    let second: KVJob<Int> = try await queue.take(wait: .seconds(30))[0]
    expect(second.attempt == 2)
    let isStale: (any Error) -> Bool = {
      KVError.Code.invalidState ~= $0 && ($0 as? KVError)?.codeName == "stale-ticket"
    }
    await expectError(matching: isStale) { try await first.done() }
    expect(try await queue.done([first]) == [1])
    try await second.retry()
    expect(try await queue.deadLetters().map { try $0.value } == [7])
    expect(try await queue.requeue() == 1)
    try await queue.take()[0].done()
    expect(try await queue.status().backlog == 0)
  }

  /// More than one request can carry.
  private static func manyJobs(_ queue: KVQueue<Int>) async throws {
    try await queue.create(attempts: 1)
    for number in 0..<600 { try await queue.add(number) }
    var jobs: [KVJob<Int>] = []
    for _ in 0..<3 { jobs += try await queue.take(limit: 200) }
    expect(try jobs.map { try $0.value } == Array(0..<600))
    expect(try await queue.done(Array(jobs[..<300])).isEmpty)
    for job in jobs[300...] { try await job.retry() }
    expect(try await queue.status().dead == 300)
    expect(try await queue.deadLetters(limit: 290).count == 290)
    expect(try await queue.discard(limit: 1) == 1)
    expect(try await queue.discard() == 299)
  }

  private static func jobValues(_ kv: KVClient) async throws {
    enum Colour: String, Codable { case red }
    let raw: KVQueue<[UInt8]> = kv.log("mixed-jobs").queue("raw")
    let typed: KVQueue<Colour> = kv.log("mixed-jobs").queue("typed")
    let values: [[UInt8]] = [[0xFF, 0], Array("\"ä\n".utf8)]
    try await raw.add([1])
    try await raw.create(from: .max)
    try await typed.create(from: 2)
    for value in values { try await raw.add(value) }
    try await typed.add(.red)
    expect(try await raw.take(limit: 9).map { try $0.value } == values + [Array(#""red""#.utf8)])
    expect(try await typed.take(limit: 9).map { try? $0.value } == [nil, nil, .red])
  }
}
