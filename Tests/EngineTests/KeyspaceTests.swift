import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Wire

/// A keyspace that is given operations in the form of frames, on the key "k" of an atomic map.
private final class Bench {
  struct Reply: Equatable {
    var status: Int
    var text: String
    var timeToLive: UInt64
    var revision: Revision
    var isReplayed: Bool
  }

  static let map = [KeyRef.atomicMark] + Array("bank".utf8)
  let home = TestShard()
  var keyspace = Keyspace()

  private func encode(_ kind: FrameOperation, _ map: [UInt8], _ value: [UInt8], _ terms: OperationTerms) -> [UInt8] {
    (map + Array("k".utf8)).withUnsafeBytes { names in
      value.withUnsafeBytes { value in
        let (map, key) = (
          UnsafeRawBufferPointer(rebasing: names.dropLast()), UnsafeRawBufferPointer(rebasing: names.suffix(1))
        )
        let room = RequestWriter.room(kind, map: map, key: key, value: value.count, terms: terms)
        return FrameClient.bytes(room) {
          RequestWriter.write(kind, .reply, map: map, key: key, value: value, terms: terms, to: $0)
          return room
        }
      }
    }
  }

  private func execute(_ bytes: [UInt8]) throws -> Reply {
    try bytes.withUnsafeBytes { bytes in
      var operation = Engine.Operation(kind: .get, key: KeyRef(bytes))
      try keyspace.decode(OperationView(bytes.baseAddress!), into: &operation, &home.shard)
      let result = keyspace.execute(&operation, &home.shard)
      return Reply(
        status: Int(result.status.rawValue), text: String(decoding: result.value, as: UTF8.self),
        timeToLive: result.timeToLive, revision: result.revision, isReplayed: result.isReplayed)
    }
  }

  /// Executes an operation by itself; `once` is its idempotency key.
  @discardableResult
  func run(
    _ kind: FrameOperation, _ value: String = "", terms: OperationTerms = OperationTerms(), once: String = "",
    map: [UInt8] = Bench.map
  ) throws -> Reply {
    try Array(once.utf8).withUnsafeBytes { once in
      var terms = terms
      terms.idempotencyKey = once
      return try execute(encode(kind, map, Array(value.utf8), terms))
    }
  }

  /// Executes operations as an atomic batch.
  func runAtomically(_ steps: (FrameOperation, String, OperationTerms)...) throws -> Reply {
    let body = steps.flatMap { encode($0.0, [], Array($0.1.utf8), $0.2) }
    return try execute(encode(.batch, Bench.map, body, OperationTerms()))
  }

  func takeEvents() -> [Keyspace.Event] {
    var events: [Keyspace.Event] = []
    while let event = keyspace.events.pop() { events.append(event) }
    return events
  }
}

@Suite("The keyspace without a core")
struct KeyspaceTests {
  /// An operation on a key that is "5" with 8 seconds to live unless `before` says otherwise, and what comes of it.
  struct Row: Sendable {
    enum Before { case live, missing, expired }
    enum Condition { case none, absent, present, current, outdated }

    var kind: FrameOperation
    var before = Before.live
    var condition = Condition.none
    var timeToLive: UInt64 = 0
    var keepsExpiry = false
    var status: Int
    /// The key's value afterwards, and its time to live.
    var value: String?
    var left: UInt64 = 0
  }

  static let rows: [Row] = [
    Row(kind: .put, status: 200, value: "new"),
    Row(kind: .put, timeToLive: 3000, status: 200, value: "new", left: 3000),
    Row(kind: .put, timeToLive: 3000, keepsExpiry: true, status: 200, value: "new", left: 8000),
    Row(kind: .put, before: .missing, timeToLive: 3000, keepsExpiry: true, status: 201, value: "new", left: 3000),
    Row(kind: .put, condition: .absent, status: 412, value: "5", left: 8000),
    Row(kind: .put, before: .missing, condition: .absent, status: 201, value: "new"),
    Row(kind: .put, before: .expired, condition: .absent, status: 201, value: "new"),
    Row(kind: .put, condition: .present, status: 200, value: "new"),
    Row(kind: .put, before: .missing, condition: .present, status: 412),
    Row(kind: .put, condition: .current, status: 200, value: "new"),
    Row(kind: .put, condition: .outdated, status: 412, value: "5", left: 8000),
    Row(kind: .put, before: .expired, condition: .current, status: 412),
    Row(kind: .delete, condition: .current, status: 204),
    Row(kind: .delete, condition: .outdated, status: 412, value: "5", left: 8000),
    Row(kind: .increment, status: 200, value: "6", left: 8000),
    Row(kind: .increment, timeToLive: 3000, status: 200, value: "6", left: 3000),
    Row(kind: .increment, before: .expired, status: 201, value: "1"),
  ]

  private func terms(timeToLive: UInt64 = 0, revision: Revision? = nil) -> OperationTerms {
    var terms = OperationTerms()
    terms.timeToLive = timeToLive
    terms.revision = revision
    return terms
  }

  @Test("conditions and expiry are the same for a single operation and in a batch", arguments: rows, [false, true])
  func agreement(row: Row, isBatch: Bool) throws {
    let bench = Bench()
    let outdated = try bench.run(.put, "4").revision
    let current = try bench.run(.put, "5", terms: terms(timeToLive: 9000)).revision
    if row.before == .missing { try bench.run(.delete) }
    bench.home.advance(row.before == .expired ? 10_000 : 1000)
    var terms = terms(timeToLive: row.timeToLive)
    if row.keepsExpiry { terms.bounds = FrameBounds(keepsExpiry: true) }
    switch row.condition {
    case .none: break
    case .absent: terms.revision = FrameRevision.absent
    case .present: terms.revision = FrameRevision.present
    case .current: terms.revision = current
    case .outdated: terms.revision = outdated
    }
    let value = row.kind == .put ? "new" : ""
    let reply = try isBatch ? bench.runAtomically((row.kind, value, terms)) : bench.run(row.kind, value, terms: terms)
    if isBatch && row.status < 400 {
      #expect(reply.status == 200 && reply.text.hasPrefix("[{\"status\":\(row.status)"))
    } else {
      #expect(reply.status == row.status)
    }
    let after = try bench.run(.get)
    #expect(after.status == (row.value == nil ? 404 : 200))
    #expect(after.text == (row.value ?? ""))
    #expect(after.timeToLive == row.left)
  }

  @Test("a condition in a batch sees the operations before it, and its failure undoes them")
  func failedBatch() throws {
    let bench = Bench()
    let reply = try bench.runAtomically((.put, "a", terms()), (.put, "b", terms(revision: FrameRevision.absent)))
    #expect(reply.status == 412 && reply.text.hasPrefix("Nothing was changed. operations[1]: "))
    #expect(try bench.run(.get).status == 404)
  }

  @Test("a write with an idempotency key is applied once, and again after the window")
  func replay() throws {
    let bench = Bench()
    var first = try bench.run(.increment, once: "a")
    #expect(first.status == 201 && first.text == "1" && !first.isReplayed)
    #expect(try bench.run(.increment, once: "b").text == "2")
    first.isReplayed = true
    #expect(try bench.run(.increment, once: "a") == first)
    #expect(try bench.run(.get).text == "2")
    bench.home.advance(UInt64(Limits().idempotencyWindow) + 1)
    let late = try bench.run(.increment, once: "a")
    #expect(late.text == "3" && !late.isReplayed)
  }

  @Test("an idempotency key is refused for another request")
  func reusedKey() throws {
    let bench = Bench()
    try bench.run(.put, "one", once: "a")
    let other = try bench.run(.put, "two", once: "a")
    #expect(other.status == 422 && !other.isReplayed)
    #expect(try bench.run(.get).text == "one")
  }

  @Test("an appended message is an event, and a write of a key on a node that is alone is none")
  func events() throws {
    let bench = Bench()
    try bench.run(.put, "v", once: "a")
    #expect(bench.takeEvents() == [])
    try bench.run(.appendMessage, "hello", map: [])
    let partition = Array("k".utf8).withUnsafeBytes { KeyRef.log($0).partition }
    #expect(bench.keyspace.checkInvariants() == "events of the keyspace were not handled")
    #expect(bench.takeEvents() == [.changedLog(partition)])
    #expect(bench.keyspace.checkInvariants() == nil)
  }
}
