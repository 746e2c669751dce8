import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("The order of pending operations")
struct OrderingTests {
  enum Transport: CaseIterable { case http, batch, frames }
  enum State: CaseIterable { case local, forwarding, draining, blocked }
  enum Event: CaseIterable { case recovery, timeout, disconnect, shutdown }

  /// The value that each request writes; nil for a read.
  private static let values: [String?] = ["one", nil, "two", nil]

  /// Sends the requests. The closure returns their statuses, and the values that were read.
  private func send(_ key: String, to node: TestNode, by transport: Transport) -> (TestClient, () -> ([Int], [String]))
  {
    if transport == .frames {
      let frames = FrameClient(node)
      for value in Self.values { frames.send(value == nil ? .get : .put, key, value ?? "") }
      let results: () -> ([Int], [String]) = {
        var replies: [(id: UInt64, status: Int, body: String)] = []
        for case .reply(let id, _, let status, let body) in frames.take() {
          replies.append((id, status, String(decoding: body, as: UTF8.self)))
        }
        replies.sort { $0.id < $1.id }
        return (replies.map(\.status), replies.map(\.body).filter { !$0.isEmpty })
      }
      return (frames.client, results)
    }
    let client = node.connect()
    if transport == .http {
      client.send(Self.values.flatMap { request($0 == nil ? "GET" : "PUT", "/\(key)", body: $0) })
      let results: () -> ([Int], [String]) = {
        let answers = client.takeAnswers()
        return (answers.map(\.status), answers.filter { $0.status == 200 }.map(\.text).filter { !$0.isEmpty })
      }
      return (client, results)
    }
    let operations = Self.values.map { value in
      value.map { #"{"op":"put","key":"\#(key)","value":"\#($0)"}"# } ?? #"{"op":"get","key":"\#(key)"}"#
    }
    client.send(request("POST", "/v1/batch", body: "[\(operations.joined(separator: ","))]"))
    let results: () -> ([Int], [String]) = {
      let text = client.takeAnswers().first?.text ?? ""
      let statuses = text.matches(of: /"status":(\d+)/).map { Int($0.1)! }
      return (statuses, text.matches(of: /"value":"(\w+)"/).map { String($0.1) })
    }
    return (client, results)
  }

  @Test("every request is answered, and reads see the write before them", arguments: Transport.allCases, State.allCases)
  func order(transport: Transport, state: State) {
    for (event, core) in [(Event.recovery, 1)] + Event.allCases.map({ ($0, 0) }) {
      let cluster = TestCluster(3, cores: 2, factor: 3)
      cluster.govern()
      let (node, key) = (cluster.nodes[0], cluster.key(of: state == .local ? 0 : 1, core: core))
      for other in [1, 2] where state != .blocked { cluster.hold(0, other) }
      if state == .draining { node.connect().send(request("PUT", "/\(key)", body: "earlier")) }
      cluster.settle()
      if state == .draining || state == .blocked {
        cluster.apply(.fence([PartitionID(UInt16(node.partition(of: key)))]))
        cluster.publish()
      }
      let (client, results) = send(key, to: node, by: transport)
      cluster.advance(20)
      let isPending = node.cores[core].operations.postponed.count >= 2
      #expect(isPending)
      switch event {
      case .recovery:
        for other in [1, 2] { cluster.hold(0, other, false) }
        cluster.govern()
      case .timeout: cluster.holdsNew = true
      case .disconnect: client.reset()
      case .shutdown: for core in 0..<node.count { node.turn(core) { $0.beginShutdown() } }
      }
      cluster.advance(event == .recovery ? 300 : node.limits.writeTimeout + 500)
      let (statuses, found) = results()
      switch event {
      case .recovery: #expect(statuses.count { $0 < 300 } == 4 && found == ["one", "two"], "\(statuses) \(found)")
      case .timeout, .shutdown:
        #expect(statuses.count == 4 && statuses[0] >= 503 && statuses[2] >= 503, "\(event): \(statuses)")
      case .disconnect: break
      }
      let left = node.cores[core].operations.postponed.count + node.cores[core].operations.queue.count
      #expect(left == 0, "\(event)")
    }
  }

  @Test("a read from the end of a log does not see the append behind it", arguments: [0, 1])
  func tailRead(core: Int) {
    let node = TestNode(cores: 2)
    let client = node.connect(core)
    let (append, read) = (request("POST", "/v1/logs/l", body: "m"), request("GET", "/v1/logs/l?from=-1"))
    client.send(append + read + append)
    node.settle()
    #expect(client.takeAnswers().map { $0.text.contains("\"last\":1") } == [false, true, false])
  }

  @Test("a read follows a write even if only the core of the key has a lease")
  func coresDisagreeOnLease() {
    let cluster = TestCluster(3, cores: 2, factor: 3)
    cluster.govern()
    let node = cluster.nodes[0]
    cluster.advance(node.limits.clusterWait + 100)
    node.cores[0].shard.cluster.hasLease = false
    let (_, results) = send(cluster.key(of: 1, core: 1), to: node, by: .http)
    cluster.settle()
    #expect(results().1 == ["one", "two"])
  }

  @Test("a node that has neither the partition nor a lease returns a relayed write, as it does a read")
  func writeAtWrongNode() {
    let cluster = TestCluster(2, factor: 2)
    cluster.govern()
    let place = Array(cluster.key(of: 1).utf8).withUnsafeBytes { key in
      var write = Operation(kind: .put, key: KeyRef(key))
      write.isRelayed = true
      cluster.nodes[0].cores[0].shard.cluster.hasLease = false
      return cluster.nodes[0].cores[0].destination(of: &write)
    }
    #expect(place < 0)
  }

  @Test("a busy connection's filter keeps pending writes, and forgets answered ones")
  func pendingWrites() {
    var writes = PendingWrites()
    func hash(_ request: UInt64) -> UInt64 { request &* 0x9E37_79B9_7F4A_7C15 }
    for request in UInt64(1)...5000 {
      writes.insert(hash(request))
      let pending = max(request, 11) - 10...request
      writes.expire(pending: pending)
      guard pending.allSatisfy({ writes.contains(hash($0)) }) else {
        Issue.record("a write before \(request) was forgotten")
        return
      }
    }
    let matches = (UInt64(1)...1000).count { writes.contains(hash($0)) }
    #expect(matches < 50)
  }
}
