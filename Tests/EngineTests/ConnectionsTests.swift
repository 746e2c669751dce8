import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

/// A table with one open HTTP connection.
private final class Bench {
  let home: TestShard
  var connections = Connections(capacity: 4)
  private(set) var connection: UnsafeMutablePointer<Connection>!

  init(_ change: (inout Limits) -> Void = { _ in }) {
    var limits = Limits()
    change(&limits)
    home = TestShard(limits: limits)
    connection = connections.occupy(ConnectionID(index: 1, generation: 1), now: now)
  }

  var now: UInt64 { home.shard.monotonicMilliseconds }
  var deadline: UInt64? { connections.deadline(connection, home.shard) }
  var isBackedUp: Bool { connections.isBackedUp(connection, home.shard) }

  func write(_ text: String) { Array(text.utf8).withUnsafeBytes { connections.write($0.bytes, to: connection) } }

  func openGap() -> UnsafeMutablePointer<Chunk> { connections.openGap(connection) }

  func fill(_ gap: UnsafeMutablePointer<Chunk>, _ text: String) {
    connection.pointee.output.close(gap)
    Array(text.utf8).withUnsafeBytes { gap.end.copyMemory(from: $0.baseAddress!, byteCount: $0.count) }
    connections.advance(connection, gap, text.utf8.count)
  }

  /// Writes a head, and has a value of the log follow it.
  func attach(_ value: UnsafeRawBufferPointer, isInLog: Bool) {
    write("head ")
    let chunk = connection.pointee.output.last!
    connections.attach(value, isInLog: isInLog, pin: .none, to: chunk, of: connection, &home.shard)
  }

  /// Flushes, and returns the effects since the last time: the text of each send, and "pause".
  @discardableResult
  func flush() -> [String] {
    connections.flush(connection, &home.shard)
    func text(_ start: UnsafeRawPointer, _ count: Int) -> String {
      String(decoding: UnsafeRawBufferPointer(start: start, count: count), as: UTF8.self)
    }
    defer { home.shard.effects.removeAll() }
    return (0..<home.shard.effects.count).map {
      switch home.shard.effects[$0] {
      case .send(_, let bytes, let count, _): text(bytes, count)
      case .sendPair(_, let head, let count, let tail, let tailCount, _): text(head, count) + text(tail, tailCount)
      case .pause: "pause"
      default: "other"
      }
    }
  }

  @discardableResult
  func sent() -> Bool { connections.sent(connection, &home.shard) }

  /// Pins on all segments of the store.
  var pins: Int {
    var sum = 0
    for id in 1..<Int(max(1, home.shard.store.segmentCount)) {
      let segment = home.shard.store.segments[id]
      if segment.flags.contains(.exists) { sum += Int(segment.pins) }
    }
    return sum
  }
}

@Suite("Connections without a core")
struct ConnectionsTests {
  @Test("responses that fill several chunks leave in one send, up to a page, and their pins are released")
  func coalescing() throws {
    let bench = Bench()
    let value = String(repeating: "v", count: 10_000)
    _ = try bench.home.put("k", value)
    for _ in 0..<8 { bench.attach(bench.home.value(of: "k")!, isInLog: true) }
    let response = "head " + value
    #expect(bench.flush() == [String(repeating: response, count: 6)])
    #expect(bench.pins == 2)
    bench.sent()
    #expect(bench.flush() == [response + response])
    bench.sent()
    let (unsent, chunks) = (bench.connection.pointee.output.unsent, bench.connections.chunks.used)
    #expect(bench.pins == 0 && unsent == 0 && chunks == 0)
  }

  @Test("nothing behind a gap is sent until it is filled, and then all is in the order of the requests")
  func order() {
    let bench = Bench()
    bench.write("1")
    let (second, third) = (bench.openGap(), bench.openGap())
    bench.write("4")
    #expect(bench.flush() == ["1"])
    bench.sent()
    bench.fill(third, "3")
    #expect(bench.flush() == [])
    bench.fill(second, "2")
    #expect(bench.flush() == ["234"])
    bench.sent()
    #expect(bench.connections.chunks.used == 0)
  }

  @Test("one send is in flight at a time, and its end makes the next one due")
  func oneSend() {
    let bench = Bench()
    bench.write("a")
    #expect(bench.flush() == ["a"])
    bench.write("b")
    #expect(bench.flush() == [])
    bench.connection.pointee.isDirty = false
    bench.connections.dirty = []
    #expect(bench.sent())
    #expect(bench.connections.dirty == [1])
    #expect(bench.flush() == ["b"])
    #expect(bench.sent())
    #expect(!bench.sent(), "nothing is in flight")
  }

  @Test("a connection with too many unsent bytes is paused once, and goes on when they were sent")
  func backPressure() {
    let bench = Bench { $0.unsentBytes = 4 }
    bench.write("abc")
    #expect(!bench.isBackedUp)
    bench.write("d")
    #expect(bench.isBackedUp)
    for _ in 0..<2 { bench.connections.block(bench.connection, &bench.home.shard) }
    bench.connections.unblock(bench.connection, &bench.home.shard)
    #expect(bench.connections.blocked == [])
    #expect(bench.flush() == ["pause", "abcd"])
    bench.sent()
    #expect(bench.connections.blocked == [1])
    #expect(bench.connections.deadline == 0)
  }

  @Test("too many pending responses back a connection up")
  func pipelining() {
    let bench = Bench { $0.pipelinedRequests = 2 }
    let gap = bench.openGap()
    #expect(!bench.isBackedUp)
    _ = bench.openGap()
    #expect(bench.isBackedUp)
    bench.fill(gap, "a")
    #expect(!bench.isBackedUp)
  }

  @Test("output that is given up releases its pins, copies and chunks, in flight or not")
  func pins() throws {
    let bench = Bench()
    _ = try bench.home.put("k", "value")
    let value = try #require(bench.home.value(of: "k"))
    bench.attach(value, isInLog: true)
    #expect(bench.flush() == ["head value"])
    bench.attach(value, isInLog: true)
    bench.attach(value, isInLog: false)
    #expect(bench.pins == 2)
    #expect(bench.connections.memory.buffers.bytes == 5)
    bench.connections.releaseOutput(bench.connection, &bench.home.shard)
    #expect(bench.pins == 0)
    #expect(bench.connections.memory.buffers.bytes == 0)
    #expect(bench.connections.chunks.used == 0)
  }

  @Test("the deadline is that of what the client owes, and there is none while it waits for a response")
  func deadlines() {
    let bench = Bench {
      ($0.idleTimeout, $0.headTimeout, $0.sendTimeout, $0.lingerTimeout) = (9000, 700, 300, 50)
    }
    #expect(bench.deadline == bench.now + 9000)
    bench.home.advance(10)
    bench.connections.enter(bench.connection, .head, &bench.home.shard)
    let headEnd = bench.now + 700
    #expect(bench.connections.deadline == headEnd * 1_000_000)
    bench.home.advance(10)
    bench.connections.enter(bench.connection, .head, &bench.home.shard)
    #expect(bench.deadline == headEnd, "more of a head doesn't earn more time")
    let gap = bench.openGap()
    #expect(bench.deadline == nil)
    bench.fill(gap, "a")
    bench.flush()
    #expect(bench.deadline == bench.now + 300)
    bench.sent()
    bench.connections.beginDraining(bench.connection, &bench.home.shard)
    #expect(bench.deadline == bench.now + 50)
  }
}
