import KVClientCore
import Wire

/// What the nodes of a test have together: a log of numbers for each partition, and the results of idempotency keys.
struct TestStore {
  /// A key's number, and the revision that it got it in.
  struct Entry {
    var key: [UInt8]
    var number: Int64 = 0
    var revision: Revision
  }

  private var logs: [PartitionID: [Entry]] = [:]
  private var results: [[UInt8]: Entry] = [:]
  /// By node, how much of the logs its copies have.
  var copied: [NodeID: [PartitionID: Int]] = [:]
  /// Increments that were executed, repetitions left out.
  private(set) var executed = 0
  /// Who owns what; nil where nodes don't tell.
  var ring: RingPage?
  /// The status of all answers; nil for those of nodes that are well.
  var status: Int?
  /// The timeouts of the operations that were received.
  var timeouts: [UInt32] = []
  /// The waits of the puts that were received.
  var waits: [UInt64] = []
  /// The message of `status`; nil for a generic one.
  var message: String?
  /// The error code of `status`.
  var code: ClientErrorCode?
  /// The highest protocol version of nodes with a ring.
  var version: UInt16 = Greeting.clientVersion
  /// Nodes that cannot reach the others. They hold all operations but probes, and never learn of a new ring.
  var cutOff: Set<NodeID> = []
  /// The number of probes that were received.
  var probes: Int = 0
  /// The highest floor of each session.
  private var floors: [[UInt8]: UInt64] = [:]

  /// The number of results that no floor has freed.
  var retained: Int { results.keys.count { !isAcknowledged($0) } }
  /// The number of sessions.
  var sessions: Int { floors.count }

  /// Applies the floor of a session key. Returns false if the write was acknowledged before.
  mutating func admit(_ key: [UInt8]) -> Bool {
    guard key.starts(with: "kvd~".utf8) else { return true }
    floors[Array(key[..<16])] = max(floors[Array(key[..<16])] ?? 0, key[24..<32].reduce(0) { $0 << 8 | UInt64($1) })
    return !isAcknowledged(key)
  }

  private func isAcknowledged(_ key: [UInt8]) -> Bool {
    floors[Array(key.prefix(16))].map { $0 > key[16..<24].reduce(0) { $0 << 8 | UInt64($1) } } ?? false
  }

  /// The number of a key.
  func number(_ key: String) -> Int64 {
    let key = Array(key.utf8)
    return logs.values.compactMap { $0.last { $0.key == key } }.first?.number ?? 0
  }

  /// Adds 1 to a key, once for each idempotency key.
  mutating func increment(_ key: [UInt8], once: [UInt8], in partition: PartitionID, at node: NodeID) -> Entry {
    // Whoever passes a write on answers when its copy has it.
    defer { copied[node, default: [:]][partition] = logs[partition]!.count }
    if let known = results[once] { return known }
    let log = logs[partition, default: []]
    let revision = Revision(partition: partition, epoch: Epoch(1), offset: Offset(UInt64(log.count + 1)))
    let entry = Entry(key: key, number: (log.last { $0.key == key }?.number ?? 0) + 1, revision: revision)
    logs[partition] = log + [entry]
    executed += 1
    if !once.isEmpty { results[once] = entry }
    return entry
  }

  /// What a node says of a key: an owner the newest value, others what they have; nil if that lacks a revision.
  func read(_ key: [UInt8], from minimum: Revision?, in partition: PartitionID, at node: NodeID) -> Entry? {
    let log = logs[partition] ?? []
    let count = isOwner(node, of: partition) ? log.count : copied[node]?[partition] ?? 0
    if let minimum, minimum.offset > Offset(UInt64(count)) { return nil }
    let none = Revision(partition: partition, epoch: Epoch(0), offset: Offset(0))
    return log.prefix(count).last { $0.key == key } ?? Entry(key: key, revision: none)
  }

  func isOwner(_ node: NodeID, of partition: PartitionID) -> Bool {
    guard let ring else { return true }
    let owner = ring.owners[Int(partition.rawValue)]
    return owner != RingPage.nobody && ring.nodes[Int(owner)].id == node
  }
}

/// One connection of a node that answers increments and gets: received bytes in, bytes to send out. The key `stuck`
/// is never available.
struct TestNode {
  static let cluster = UniqueID(high: 1, low: 2)

  /// Who it is.
  var id = UniqueID(high: 3, low: 4)
  var cluster = TestNode.cluster
  var nameHash: UInt32 = 0
  private var input: [UInt8] = []
  private var incoming = FrameBinding.none
  private(set) var outgoing = FrameBinding.none
  private(set) var requests: UInt64 = 0
  /// Bytes of the longest frame that it takes.
  var frameLimit = 1 << 18
  /// The same of this node alone.
  var status: Int?
  /// Operations on keys that others own.
  private(set) var passedOn = 0
  /// The question for the next ring: its request, and the version that is known.
  private var question: (id: UInt64, index: Int, known: UInt64)?
  /// Values that came behind their frames.
  var longValues: [[UInt8]] = []

  mutating func receive(_ bytes: [UInt8], _ store: inout TestStore) -> [UInt8] {
    input += bytes
    var output: [UInt8] = []
    while let length = input.withUnsafeBytes({ [frameLimit] in TestNode.nextLength($0, limit: frameLimit) }) {
      let frame = Array(input[..<length])
      input.removeFirst(length)
      output += frame.withUnsafeBytes { answer(FrameView($0.baseAddress!), &store) }
    }
    return output + tellRing(store)
  }

  /// The answer to whoever waits for another ring, if there is one.
  private mutating func tellRing(_ store: TestStore) -> [UInt8] {
    guard let ring = store.ring, let asked = question, asked.known != ring.version, !store.cutOff.contains(id) else {
      return []
    }
    question = nil
    return TestNode.frame(
      .reply, id: asked.id, count: 1, TestNode.result(asked.index, 200, .value, ring.bytes), outgoing)
  }

  /// Bytes of the first frame with the value behind it; nil until it is complete.
  private static func nextLength(_ bytes: UnsafeRawBufferPointer, limit: Int) -> Int? {
    guard let base = bytes.baseAddress else { return nil }
    let read = FrameView.read(base, bytes.count, limit: limit)
    precondition(read == .whole || read == .incomplete, "\(read)")
    guard read == .whole else { return nil }
    let frame = FrameView(base)
    let length = frame.isLong ? FrameLayout.headCount + OperationView(frame.payload.baseAddress!).length : frame.length
    return length <= bytes.count ? length : nil
  }

  private mutating func answer(_ frame: FrameView, _ store: inout TestStore) -> [UInt8] {
    switch frame.kind {
    case .hello: return welcome(try! Greeting(frame), version: store.ring == nil ? 1 : store.version)
    case .ping:
      precondition(frame.isIntact(incoming))
      return TestNode.frame(.pong, id: frame.id, count: 0, [], outgoing)
    case .request:
      requests += 1
      precondition(frame.isIntact(incoming) && frame.id == requests)
      return reply(frame, &store)
    default: fatalError("a client sends no \(frame.kind)")
    }
  }

  private mutating func welcome(_ hello: Greeting, version: UInt16) -> [UInt8] {
    var greeting = Greeting(
      version: min(hello.version, version), role: .peer, cluster: cluster, sender: id, receiver: hello.sender,
      session: 7,
      frameLimit: UInt32(frameLimit), valueLimit: 1 << 26, keyLimit: 1 << 14)
    if version >= Greeting.nameVersion { greeting.nameHash = nameHash }
    (incoming, outgoing) = (greeting.incoming, greeting.outgoing)
    return [UInt8](unsafeUninitializedCapacity: Greeting.frameCount) { buffer, count in
      greeting.write(.welcome, to: buffer.baseAddress!)
      count = Greeting.frameCount
    }
  }

  private mutating func reply(_ frame: FrameView, _ store: inout TestStore) -> [UInt8] {
    var payload: [UInt8] = []
    var at = frame.payload.baseAddress!
    var count = 0
    for index in 0..<frame.count {
      let operation = OperationView(at)
      at += FrameLayout.padded(operation.length)
      if operation.operation == .readRing {
        question = (frame.id, index, operation.range!.from)
        continue
      }
      guard operation.operation == .list || !store.cutOff.contains(id) else { continue }
      count += 1
      payload += execute(operation, index, isLong: frame.isLong, &store)
    }
    return count == 0 ? [] : TestNode.frame(.reply, id: frame.id, count: count, payload, outgoing)
  }

  private mutating func execute(
    _ operation: OperationView, _ index: Int, isLong: Bool, _ store: inout TestStore
  ) -> [UInt8] {
    let (key, partition) = (Array(operation.record.key), PartitionID(hash: operation.record.hash))
    if operation.operation == .list {
      store.probes += 1
      var result: [UInt8] = TestNode.result(index, 200, .value, [])
      result[11] = store.cutOff.contains(id) ? 2 : 0
      return result
    }
    if let concern = operation.concern { store.timeouts.append(concern.timeout) }
    if operation.operation == .put, let range = operation.range { store.waits.append(range.from) }
    if let status = status ?? store.status {
      let code: Revision = Revision(
        partition: PartitionID(0), epoch: Epoch(store.code?.rawValue ?? 0), offset: Offset(0))
      return TestNode.result(index, status, .sentence, Array((store.message ?? "The node says \(status).").utf8), code)
    }
    guard store.admit(Array(operation.idempotencyKey)) else { return TestNode.result(index, 422, .sentence, []) }
    if key == Array("stuck".utf8) { return TestNode.result(index, 503, .sentence, []) }
    if !store.isOwner(id, of: partition) { passedOn += 1 }
    var entry: TestStore.Entry?
    switch operation.operation {
    case .increment: entry = store.increment(key, once: Array(operation.idempotencyKey), in: partition, at: id)
    case .put:
      precondition(!isLong || operation.record.isIntact)
      if isLong { longValues.append(Array(operation.record.value)) }
      return TestNode.result(index, 200, .value, [])
    default: entry = store.read(key, from: operation.minimum, in: partition, at: id)
    }
    guard let entry else { return TestNode.result(index, 503, .sentence, Array("That isn't here yet.".utf8)) }
    return TestNode.result(index, 200, .value, Array("\(entry.number)".utf8), entry.revision)
  }

  /// A result with its padding.
  static func result(
    _ index: Int, _ status: Int, _ kind: ResultBody, _ body: [UInt8],
    _ revision: Revision = Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(0))
  ) -> [UInt8] {
    let length = FrameLayout.padded(ResultLayout.headCount + body.count)
    var bytes = [UInt8](repeating: 0, count: length)
    bytes.withUnsafeMutableBytes {
      ResultLayout.write(
        to: $0.baseAddress!, index: index, status: UInt16(status), kind, length: body.count,
        revision: revision)
    }
    bytes.replaceSubrange(ResultLayout.headCount..<ResultLayout.headCount + body.count, with: body)
    return bytes
  }

  static func frame(
    _ kind: FrameKind, id: UInt64, count: Int, _ payload: [UInt8], _ binding: FrameBinding
  ) -> [UInt8] {
    var bytes = [UInt8](repeating: 0, count: FrameLayout.headCount) + payload
    bytes.withUnsafeMutableBytes {
      FrameLayout.seal($0.baseAddress!, length: $0.count, kind, count: count, id: id, binding)
    }
    return bytes
  }

  /// CLOSE, which says that nothing behind the REQUEST with this id was executed.
  func close(_ reason: CloseReason, lastID: UInt64) -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: CloseFrame.maximumCount) { buffer, count in
      count = CloseFrame.write(reason, lastID: lastID, to: buffer.baseAddress!, outgoing)
    }
  }
}

/// An increment of `key`, repeatable if it has an idempotency key.
func increment(_ key: String = "n", once: String = "") -> ClientOperation {
  var terms = ClientTerms()
  terms.idempotencyKey = Array(once.utf8)
  return try! ClientOperation(.increment, map: [], key: Array(key.utf8), terms: terms)
}

/// An increment of `key` with a session key.
func sessionIncrement(_ key: String = "n") -> ClientOperation {
  var terms: ClientTerms = ClientTerms()
  terms.once = .session
  return try! ClientOperation(.increment, map: [], key: key, terms: terms)
}

/// Nodes at 10.0.0.1 and so on, each the owner of every so many'th partition.
func testRing(_ hosts: ClosedRange<UInt32>, version: UInt64 = 1) -> RingPage {
  var ring = RingPage(cluster: TestNode.cluster, version: version)
  for host in hosts {
    ring.nodes.append(
      RingPage.Node(
        id: UniqueID(high: 9, low: UInt64(host)), address: PeerAddress(v4: 10 << 24 | host, port: 3100),
        name: Array("n\(host)".utf8)))
  }
  ring.owners = (0..<partitionCount).map { UInt16($0 % ring.nodes.count) }
  return ring
}
