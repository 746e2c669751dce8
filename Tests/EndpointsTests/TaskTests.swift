import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology
@testable import Wire

/// A context in which every operation and query stays pending until the test gives its result.
private struct FakeContext: TaskContext, ~Copyable {
  let home = TestShard()
  var connections = Connections(capacity: 2)
  var tasks = Tasks()
  let keyspace = Keyspace()
  let links = LinkTable()
  var submitted: [ReplyTarget] = []
  var responses: [(status: Status, body: String)] = []

  var shard: Shard {
    _read { yield home.shard }
    _modify { yield &home.shard }
  }
  let endpoints: any EndpointService = EndpointState()
  let samples = CoreSamples()
  var wall: UInt64 { shard.wall }
  var monotonic: UInt64 { shard.monotonic }
  var monotonicMilliseconds: UInt64 { shard.monotonicMilliseconds }
  var memoryPressure: MemoryPressure.Level { shard.pressure }
  var limits: Limits { shard.limits }
  var index: Int { shard.index }
  var isShuttingDown: Bool { shard.isShuttingDown }
  var turn: Turn {
    _read { yield shard.turn }
    _modify { yield &shard.turn }
  }

  var configuration: CoreConfiguration { shard.configuration }
  var maps: MapTable {
    _read { yield keyspace.maps }
  }
  var health: CoreHealthSample { CoreHealthSample(shard, stalledCores: samples.stalledCores) }
  func runFastPath(
    _: borrowing BatchItems, _: inout BatchCursor, upTo _: Int, from _: UnsafeMutablePointer<Connection>,
    addingTo _: inout BatchResults, limit _: Int, pauseAfter _: Int
  ) {}
  var cluster: ClusterState {
    _read { yield shard.cluster }
  }
  var peers: [PeerLink] { links.all.filter { $0.pointee.isWanted }.map(PeerLink.init) }
  func peer(at link: Int) -> PeerLink { PeerLink(links[link]) }
  mutating func recordFailure(
    _ result: OperationResult, on target: RequestTarget, inBatchOf client: ConnectionID, since start: UInt64
  ) {}

  mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin, fields: String) {}
  mutating func setHeld(_ isHeld: Bool, _ client: ConnectionID) {}
  var mayPostpone: Bool { true }

  func destination(of operation: UnsafePointer<Operation>) -> Int { 0 }

  mutating func submit(
    _ operation: UnsafePointer<Operation>, at place: Destination, over connection: UnsafeMutablePointer<Connection>?,
    mayQueue: Bool, _ target: (inout FakeContext) -> ReplyTarget
  ) -> OperationResult? {
    let target = target(&self)
    submitted.append(target)
    return nil
  }

  mutating func ask(_ core: Int, _ query: CoreQuery, _ target: (inout FakeContext) -> ReplyTarget) -> OperationResult? {
    let target = target(&self)
    submitted.append(target)
    return nil
  }

  mutating func respond(_ request: BatchEntry, _ result: OperationResult, pin: Pin) {
    finish(.nobody, result, pin: pin)
  }
  mutating func openGap(_ request: BatchEntry) -> ReplyTarget { .nobody }

  mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin) {
    responses.append((result.status, String(decoding: result.message, as: UTF8.self)))
  }

  mutating func refusal(_ place: Destination, _ operation: UnsafePointer<Operation>) -> OperationResult? { nil }
  mutating func relay(_ operation: UnsafePointer<Operation>, over link: Int, _ target: ReplyTarget) {}
  func pending(_ token: WaitToken) -> PostponedOperation? { nil }
  mutating func complete(_ token: WaitToken, _ result: OperationResult, pin: Pin) {}
  mutating func attach(
    _ value: UnsafeRawBufferPointer, isInLog: Bool, pin: Pin, to connection: UnsafeMutablePointer<Connection>
  ) {}
  mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer) {}

  mutating func request() -> BatchEntry {
    BatchEntry(plain: .get, connections.occupy(ConnectionID(index: 1, generation: 1), now: 0), started: 0)
  }

  /// Gives the result of the operation or query with this index.
  mutating func give(_ result: OperationResult, to index: Int) {
    guard case .task(let id, let element, _) = submitted[index], let task = tasks[id] else { return }
    task.receive(result, element: Int(element), &self)
  }

  mutating func batch(_ text: String) throws -> BatchTask {
    let entry = request()
    var head = RequestHead()
    let body = home.shard.turn.scratch.copy(Array(text.utf8))
    let batch = try withUnsafePointer(to: &head) {
      let bytes = body.baseAddress!.assumingMemoryBound(to: UInt8.self)
      let request = Endpoint.Request(head: $0, bytes: bytes, body: body, entry: entry)
      return try BatchRequest(request, &self)
    }
    return BatchTask(entry, batch, bodyBytes: 0)
  }
}

@Suite("Tasks without a core")
struct TaskTests {
  @Test("a batch responds once, with its results in order, however they arrive")
  func batchOrder() throws {
    var context = FakeContext()
    try context.batch(#"[{"op":"delete","key":"a"},{"op":"delete","key":"b"}]"#).start(&context)
    context.give(OperationResult(status: .noContent), to: 1)
    let (early, elements) = (context.responses.count, context.connections.slots[1].elements)
    #expect(early == 0 && elements == 1)
    context.give(OperationResult(Problem(.conflict, "x")), to: 0)
    let bodies = context.responses.map(\.body)
    #expect(bodies == [#"[{"status":409,"code":"conflict","detail":"x"},{"status":204}]"# + "\n"])
    let (left, collected) = (context.tasks.all.count, context.connections.memory.buffers.bytes)
    #expect(left == 0 && collected == 0)
  }

  @Test("settings are confirmed only when the cores have them")
  func settings() throws {
    var context = FakeContext()
    let name = context.shard.turn.scratch.copy(Array("m".utf8))
    try MapSettingsTask(name, .restore(MapSettings()), sync: .inherited, &context).start(&context)
    let (early, asked) = (context.responses.count, context.submitted.count)
    #expect(early == 0 && asked == 1)
    context.give(OperationResult(status: .ok), to: 0)
    let bodies = context.responses.map(\.body)
    #expect(bodies.count == 1 && bodies[0].hasPrefix(#"{"map":"m","settings":{"replicas":null,"#))
  }

  @Test("sleeping tasks are due at their time, and retries of one interval together")
  func timers() {
    var tasks = Tasks()
    tasks.sleep(1, until: 250)
    tasks.retry(2, within: 100, now: 110)
    tasks.retry(3, within: 100, now: 190)
    var deadlines = [tasks.deadline]
    var due = [tasks.takeDue(now: 199), tasks.takeDue(now: 200)]
    deadlines.append(tasks.deadline)
    tasks.wake(4)
    deadlines.append(tasks.deadline)
    due.append(tasks.takeDue(now: 300))
    deadlines.append(tasks.deadline)
    #expect(due == [[], [2, 3], [4, 1]])
    #expect(deadlines == [200, 250, 0, .max])
  }
}
