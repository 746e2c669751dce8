import Foundation
import KVClient
import Logging

/// What a program does with the client library, on a real node whose address it gets. See `test_client_library.py`.
@main struct Checks {
  static func main() async throws {
    let arguments = CommandLine.arguments.dropFirst() + ["", "", ""]
    let address = arguments[1]
    switch arguments[2] {
    case "follow": return try await follow(connect(address))
    case "count": return try await count(connect(address))
    case "work": return try await work(connect(address))
    case "put":
      let value = String(repeating: "x", count: Int(arguments[3])!)
      _ = try await connect(address).map("default").update("long", to: value)
      return
    case "long-with-timeout":
      let map = try await KVClient(join: [address], timeout: .seconds(2)).map("default", of: String.self)
      try await map.update("long", to: String(repeating: "x", count: Int(arguments[3])!))
      return print(try await map["long"]?.utf8.count ?? 0)
    case "copy":
      let copy = try await connect(address).map(arguments[3], of: [UInt8].self).replica()
      return print(copy.dictionary.values.map(\.count).sorted())
    case "tail":
      for try await message in try await connect(address).log(arguments[3], of: String.self).messages() {
        FileHandle.standardOutput.write(Data("\(message.followsGap ? "has restarted\n" : "")\(message.value)\n".utf8))
      }
    case "watch":
      do {
        for try await change in try await connect(address).map(arguments[3], of: String.self).changes() {
          FileHandle.standardOutput.write(Data("\(change.key)\n".utf8))
        }
      } catch KVError.refused(let status, _) {
        return print(status)
      }
    case "token":
      do {
        _ = try await KVClient(join: [address], token: arguments[3], logger: logger)
        return print("taken")
      } catch {
        return print(error)
      }
    case "find":
      do {
        _ = try await KVClient(cluster: arguments[3], timeout: .seconds(3))
        return print("found")
      } catch {
        return print(error)
      }
    case "find-in-group":
      var configuration = KVClient.Configuration()
      (configuration.discoveryPort, configuration.multicastGroup) = (4099, arguments[3])
      _ = try await KVClient(configuration: configuration)
      return print("found")
    case "memory": try await shared(.inMemory(atomicMaps: ["bank"], checkedMaps: ["checked", "unchecked"]))
    case "node": try await shared(KVClient(join: [address]))
    case "compare": try await compare(KVClient(join: [address]), seed: UInt64(arguments[3])!, count: 3000)
    case "settings": try await concurrentSettings(address)
    case "configure":
      do {
        let kv = try await KVClient(join: [address], token: arguments[3])
        let map = kv.map("m", of: Int.self)
        print(try await map.settings().mode)
        try await map.configure(KVMapSettings(mode: .atomic))
        return print(try await map.settings().mode)
      } catch {
        return print(error)
      }
    case "count-keys":
      do {
        return print(try await KVClient(join: [address]).map("m", of: Int.self).count())
      } catch let error as KVError {
        return print(error.codeName)
      }
    case "cancel": try await cancelWaiters(address, isIdempotent: arguments[3] == "idempotent")
    case "outlive": try await outliveCluster(address)
    case "used":
      var configuration = KVClient.Configuration(join: [address])
      configuration.coder = KVJSONCoder(dates: .iso8601)
      for kv in [try await KVClient(configuration: configuration), .inMemory(coder: configuration.coder)] {
        try await restoreInUsedCluster(kv)
        try await isoDates(kv)
      }
    case "restore": try await restores(KVClient(join: [address]), address)
    default: try await connections(address)
    }
    finish()
  }

  /// The checks that need a real node, because they concern connections or several clients.
  static func connections(_ address: String) async throws {
    let kv = try await KVClient(join: [address])
    try await restores(kv, address)
    try await events(kv, address)
    try await errors(kv, address)
    try await threads(address)
    try await unawaitedLimit(address)
    try await fero(address)
  }

  /// A client of the nodes at these addresses, or of those that it finds.
  static func connect(_ addresses: String) async throws -> KVClient {
    guard !addresses.isEmpty else { return try await KVClient(timeout: .seconds(20), logger: logger) }
    return try await KVClient(join: addresses.split(separator: ",").map(String.init), logger: logger)
  }

  /// Writes to the standard error what clients notice.
  static var logger: Logger {
    var logger = Logger(label: "checks") { label in StreamLogHandler.standardError(label: label) }
    logger.logLevel = .debug
    return logger
  }

  /// Writes for some seconds, while nodes may end, and sees the last value of each key and all messages in their order.
  static func follow(_ kv: KVClient) async throws {
    let (words, lines) = (kv.map("followed", of: Int.self), kv.log("followed", of: Int.self))
    let (keys, count) = (100, 5000)
    let reader = Task {
      var last: [String: Int] = [:]
      for try await change in words.changes() {
        expect(change.value! >= last[change.key] ?? 0)
        last[change.key] = change.value
        if last.count == keys, last.allSatisfy({ $0.value > count - keys }) { return }
      }
    }
    let lineReader = Task {
      var next = 1
      for try await line in lines.messages() where line.position <= count / 10 {
        expect(line.position == next && line.value == next)
        next += 1
        if next > count / 10 { return }
      }
    }
    for number in 1...count {
      try await words.update("\(number % keys)", to: number)
      if number % 10 == 0 { try await lines.append(number / 10) }
    }
    try await reader.value
    try await lineReader.value
    print("all is well")
  }

  struct User: Codable, Equatable {
    var name: String
    var age: Int?
  }

  static func values(_ kv: KVClient) async throws {
    let users = kv.map("users", of: User.self)
    let ada = User(name: "Ada", age: 36)
    try await users.update("42", to: ada)
    expect(try await users["42"] == ada)
    expect(try await users["43"] == nil)
    expect(try await users.remove("42"))
    expect(try await users.remove("42") == false)

    let texts = kv.map("texts", of: String.self)
    try await texts.update("greeting/ä", to: "hello, wörld")
    expect(try await texts["greeting/ä"] == "hello, wörld")
    expect(try await kv.map("texts", of: Data.self)["greeting/ä"] == Data("hello, wörld".utf8))

    // Longer than a frame, and empty.
    let blobs = kv.map("blobs", of: [UInt8].self)
    for count in [0, 1, 32_000, 33_000, 262_144, 5_000_001] {
      let blob = (0..<count).map { UInt8(truncatingIfNeeded: $0 * 7) }
      try await blobs.update("\(count)", to: blob)
      expect(try await blobs["\(count)"] == blob)
    }

    let counters = kv.map("counters", of: Int.self)
    expect(try await counters.increment("n") == 1)
    expect(try await counters.increment("n", by: -5) == -4)
    expect(try await counters["n"] == -4)
    try await counters.update("m", to: 7, concern: .all, ttl: .seconds(60))
    expect(try await counters.increment("m", concern: .owner) == 8)
  }

  static func conditions(_ kv: KVClient) async throws {
    let texts = kv.map("default", of: String.self)
    let first = try await texts.update("a", to: "1", if: .absent)
    await expectConflict { try await texts.update("a", to: "2", if: .absent) }
    let second = try await texts.update("a", to: "2", if: .revision(first))
    await expectConflict { try await texts.update("a", to: "3", if: .revision(first)) }
    let entry = try await texts.get("a", read: .linearizable)
    expect(entry?.value == "2" && entry?.revision == second && KVRevision(second.description) == second)
    await expectConflict { try await texts.update("b", to: "1", if: .present) }
    await expectConflict { try await texts.remove("a", if: .revision(first)) }
    expect(try await texts.remove("a", if: .present))
  }

  static func parts(_ kv: KVClient) async throws {
    let users = kv.map("users", of: User.self)
    try await users.update("7", to: User(name: "Grace", age: 1))
    try await users.update("7", at: "/name", to: "Hopper")
    expect(try await users.get("7", at: "/name") == "Hopper")
    expect(try await users.get("7", at: "/none", as: Int.self) == nil)
    expect(try await users.remove("7", at: "/age"))
    expect(try await users["7"] == User(name: "Hopper", age: nil))
    try await users.merge("7", ["age": 85])
    expect(try await users["7"] == User(name: "Hopper", age: 85))
  }

  /// The cursor behind the last value is valid, though all partitions have forgotten removals: nobody has watched yet.
  static func firstCursor(_ kv: KVClient) async throws {
    let (others, few) = (kv.map("removed", of: Int.self), kv.map("few", of: Int.self))
    let values = Dictionary(uniqueKeysWithValues: (0..<5000).map { ("\($0)", $0) })
    try await others.update(values)
    try await others.remove(Array(values.keys))
    try await few.update("a", to: 1)
    var first = few.changes().makeAsyncIterator()
    let cursor = try await first.next()?.cursor
    try await few.remove("a")
    var second = few.changes(from: cursor).makeAsyncIterator()
    let change = try await second.next()
    expect(change?.key == "a" && change?.value == nil)
  }

  static func changes(_ kv: KVClient) async throws {
    let words = kv.map("words", of: String.self)
    let count = 3000
    try await withThrowingTaskGroup { group in
      for number in 0..<count { group.addTask { try await words.update("a\(number)", to: "\(number)") } }
      try await group.waitForAll()
    }
    try await words.update("b", to: "another prefix")

    // All that exist come once, and then what changes.
    var seen: [String: String] = [:]
    var cursor: KVCursor?
    for try await change in words.changes(prefix: "a") {
      if seen.count < count {
        expect(seen[change.key] == nil)
        seen[change.key] = change.value
        cursor = change.cursor
        guard seen.count == count else { continue }
        expect(seen.allSatisfy { $0.key == "a\($0.value)" })
        try await words.update("b", to: "again")
        try await words.remove("a7")
      } else {
        expect(change.key == "a7" && change.value == nil)
        break
      }
    }

    // From a cursor on, in another client.
    try await words.update("a8", to: "new")
    let text = cursor?.description ?? ""
    expect(KVCursor(text)?.description == text && KVCursor("no cursor") == nil)
    var later: [String] = []
    for try await change in words.changes(prefix: "a", from: KVCursor(text)) {
      later.append(change.key)
      if Set(later).isSuperset(of: ["a7", "a8"]) { break }
    }
    expect(later.count < 100)

    let first = Task {
      for try await change in words.changes(from: .now) { return change.key }
      return ""
    }
    // It doesn't say when it has begun.
    let writer = Task {
      for number in 0... {
        try Task.checkCancellation()
        try await words.update("c", to: "\(number)")
      }
    }
    expect(try await first.value == "c")
    writer.cancel()
    let idle = Task { for try await _ in words.changes(prefix: "nothing") {} }
    idle.cancel()
    if case .success = await idle.result { expect(false) }
  }

  static func replicas(_ kv: KVClient) async throws {
    let users = kv.map("people", of: User.self)
    for number in 0..<500 { try await users.update("\(number)", to: User(name: "Ada", age: number)) }
    let live = try await users.replica()
    expect(live.dictionary.count == 500 && live["7"] == User(name: "Ada", age: 7) && live["500"] == nil)
    try await kv.map("people", of: String.self).update("8", to: "no user")
    try await users.update("500", to: User(name: "Grace"))
    try await users.remove("7")
    let end = ContinuousClock.now + .seconds(10)
    while live["500"] == nil || live["7"] != nil || live["8"] != nil {
      expect(ContinuousClock.now < end)
      await Task.yield()
    }
    expect(live["500"] == User(name: "Grace") && live.dictionary.count == 499)
    expect((try? await users.replica()) == nil)
  }

  static func logs(_ kv: KVClient) async throws {
    let orders = kv.log("orders", of: User.self)
    let next = Task {
      for try await message in kv.log("orders", of: User.self).messages() { return message }
      throw CancellationError()
    }
    expect(try await orders.append(User(name: "first")) == 1)
    let first = try await next.value
    expect(first.position == 1 && first.value == User(name: "first"))
    for number in 2...2500 { try await orders.append(User(name: "Ada", age: number), concern: .owner) }
    var position = 2000
    for try await message in orders.messages(from: 2000) {
      expect(message.position == position && message.value == User(name: "Ada", age: position))
      position += 1
      if position > 2500 { break }
    }
  }

  static func errors(_ kv: KVClient, _ address: String) async throws {
    let texts = kv.map("texts", of: String.self)
    try await texts.update("word", to: "word")
    do {
      try await texts.increment("word")
      expect(false)
    } catch KVError.refused(409, let reason) {
      expect(reason.hasSuffix("."))
    }
    do {
      try await texts.update("", to: "x")
      expect(false)
    } catch KVError.refused(400, _) {}
    do {
      _ = try await KVClient(join: ["127.0.0.1:1"], timeout: .milliseconds(200))
      expect(false)
    } catch KVError.unavailable(let reason) {
      expect(reason.contains("127.0.0.1:1"))
    }
    for malformed in ["ftp://n1:3000", "http://n1,n2", "http://a@n1", "n1:99999", "fd00::1"] {
      await expectRefusal(400) { try await KVClient(join: [malformed]) }
    }
    try await KVClient(join: [" 127.0.0.1:1-2, \(address)\r\n"]).close()
    let long = String(repeating: "x", count: 70_000)
    try await texts.update("long", to: long)
    expect(try await texts.get("long", touch: .seconds(60))?.value == long)

    // A task that is cancelled doesn't wait for its answer, and a closed client says that it is closed.
    let cancelled = Task { try await texts["word"] }
    cancelled.cancel()
    _ = await cancelled.result
    let counters = kv.map("cancelled", of: Int.self)
    await Task {
      withUnsafeCurrentTask { $0?.cancel() }
      for _ in 0..<200 {
        _ = try? await counters.increment("one")
        try? await counters.update(["many": 1])
      }
    }.value
    expect(try await counters.get(["one", "many"]).isEmpty)
    let other = try await KVClient(join: ["localhost:1", address])
    other.close()
    do {
      _ = try await other.map("texts", of: String.self)["word"]
      expect(false)
    } catch KVError.unavailable {}
    expect(try await texts["word"] == "word")
  }
}
