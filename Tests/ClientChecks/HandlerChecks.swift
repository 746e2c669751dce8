import Foundation
import KVClient

/// Requests for handlers, and a worker for `test_handlers.py`.
extension Checks {
  struct Credentials: Codable {
    let password: String
  }

  static func handlers(_ kv: KVClient) async throws {
    let users = kv.map("handled", of: User.self)
    let server = Task {
      try await users.handle("login", of: Credentials.self) { request in
        guard request.body.password == "secret" else { throw KVError.refused(status: 403, reason: "Wrong password.") }
        request.value = User(name: request.key, age: (request.value?.age ?? 0) + 1)
        return "welcome"
      }
    }
    let words: String = try await users.send("ada", "login", Credentials(password: "secret"))
    expect(words == "welcome")
    expect(try await users["ada"] == User(name: "ada", age: 1))
    do {
      try await users.send("ada", "login", Credentials(password: "guess"), answer: .ack)
      let _: String = try await users.send("ada", "login", Credentials(password: "guess"), answer: .reply)
      expect(false)
    } catch {
      expect(error as? KVError == .refused(status: 403, reason: "Wrong password."))
    }
    // Many at the same time, for one key and for others.
    try await withThrowingTaskGroup { group in
      for number in 0..<200 {
        group.addTask {
          let _: String = try await users.send("u\(number % 5)", "login", Credentials(password: "secret"))
        }
      }
      try await group.waitForAll()
    }
    for number in 0..<5 { expect(try await users["u\(number)"]?.age == 40) }
    server.cancel()
    if case .success = await server.result { expect(false) }
  }

  /// The polls of a cancelled worker must not keep a request until the job timeout of 10 seconds.
  static func replacedWorker(_ kv: KVClient) async throws {
    let numbers: KVMap<Int> = kv.map("replaced", of: Int.self)
    for generation in 1...2 {
      let worker: Task<Void, any Error> = Task { try await numbers.handle("ask", of: Int.self) { _ in generation } }
      for _ in 0..<20 { expect(try await numbers.send("k", "ask", 0, timeout: .seconds(8)) == generation) }
      worker.cancel()
      await expectError(matching: { $0 is CancellationError }, { try await worker.value })
    }
  }

  /// Requests that nobody waits for: more than may be under way at once.
  static func unawaitedRequests(_ kv: KVClient) async throws {
    let numbers = kv.map("unawaited", of: Int.self)
    let server = Task {
      try await numbers.handle("next", of: Int.self) { request in
        expect(request.body == (request.value ?? 0) + 1)
        request.value = request.body
      }
    }
    defer { server.cancel() }
    try await numbers.send("n", "next", 1)
    // They are served one at a time, and a request that waits for longer than its timeout is dropped.
    let timeout = Duration.seconds(120)
    for number in 2..<5000 { try await numbers.send("n", "next", number, answer: .none, timeout: timeout) }
    try await numbers.send("n", "next", 5000, answer: .ack, timeout: timeout)
    try await numbers.send("n", "next", 5001, timeout: timeout)
    expect(try await numbers["n"] == 5001)
  }

  /// Without a worker such requests pile up, until their sender has to wait.
  static func unawaitedLimit(_ address: String) async throws {
    let kv = try await KVClient(join: [address], timeout: .milliseconds(100))
    let (numbers, clock) = (kv.map("unserved", of: Int.self), ContinuousClock())
    let start = clock.now
    for _ in 0..<8 {
      try await numbers.send("n", "next", [UInt8](repeating: 0, count: 900_000), answer: .none, timeout: .seconds(1))
    }
    expect(clock.now - start >= .milliseconds(990))
  }

  /// The sender hears at once of a value that no node takes from a worker.
  static func oversizedChange(_ kv: KVClient) async throws {
    let bytes = kv.map("oversized", of: [UInt8].self)
    let server = Task {
      try await bytes.handle("make", of: Int.self) { $0.value = [UInt8](repeating: 0, count: $0.body) }
    }
    defer { server.cancel() }
    await expectRefusal(413) { try await bytes.send("k", "make", 2 << 20) as Void }
  }

  /// A handler's value can expire, and its reply is bounded.
  static func handlerLimits(_ kv: KVClient) async throws {
    let texts = kv.map("limited", of: String.self)
    let server = Task {
      try await texts.handle("make", of: [Int].self) { request in
        request.value = String(repeating: "v", count: request.body[0])
        request.ttl = .milliseconds(200)
        return String(repeating: "r", count: request.body[1])
      }
    }
    defer { server.cancel() }
    await expectRefusal(413) { try await texts.send("k", "make", [1, 5000]) as Void }
    expect(try await texts["k"] == nil)
    let reply: String = try await texts.send("k", "make", [1, 4000])
    expect(reply.count == 4000)
    while try await texts["k"] != nil { await Task.yield() }
  }

  /// The map has the mode `checked`.
  static func writeChecks(_ kv: KVClient) async throws {
    let users = kv.map("checked", of: User.self)
    let checker = Task {
      try await users.check { write in
        if write.new == nil, write.old?.name == "Ada" { throw KVError.refused(status: 403, reason: "Ada stays.") }
        if write.new?.name == "" { throw KVError.refused(status: 422, reason: "A user needs a name.") }
      }
    }
    // Its node has to hear of it first.
    while true {
      do {
        try await users.update("a", to: User(name: "Ada"))
        break
      } catch KVError.unavailable {}
    }
    expect(try await users["a"] == User(name: "Ada"))
    try await users.update("b", to: User(name: "Bob"), if: .absent)
    await expectConflict { try await users.update("b", to: User(name: "Bert"), if: .absent) }
    expect(try await users.remove("b"))
    expect(try await !users.remove("b"))
    await expectRefusal(422) { try await users.update("a", to: User(name: "")) }
    await expectRefusal(403) { try await users.remove("a") }
    await expectRefusal(422) { try await kv.map("checked", of: String.self).update("a", to: "no user") }
    await expectRefusal(409) { try await users.merge("a", ["age": 1]) }
    expect(try await users["a"] == User(name: "Ada"))
    expect(try await users["b"] == nil)
    checker.cancel()
  }

  /// Adds one to a key for each request, until the process is killed.
  static func work(_ kv: KVClient) async throws {
    // Not `print`, which keeps it while nobody reads a terminal.
    FileHandle.standardOutput.write(Data("working\n".utf8))
    try await kv.map("counters", of: Int.self).handle("add", of: String.self) { request in
      request.value = (request.value ?? 0) + 1
      return request.value!
    }
  }
}
