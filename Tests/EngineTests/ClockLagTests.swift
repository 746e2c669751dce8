import Testing

@testable import Basics
@testable import EngineTestSupport

@Suite("Reads after a pause that stopped the monotonic clock")
struct ClockLagTests {
  /// Three copies of a value that lives for a minute, one that lives for a day, and one without a time to live.
  private func cluster(cores: Int = 1) -> (TestCluster, short: String, others: [String]) {
    let cluster = TestCluster(3, cores: cores, seed: nil, factor: 3)
    cluster.settle()
    cluster.advance(100)
    let keys = (0..<3).map { cluster.key(of: 0, $0) }
    for (key, query) in zip(keys, ["?ttl=1m", "?ttl=24h", ""]) {
      #expect(send(cluster, 0, "PUT", "/\(key)\(query)", "1").first?.status == 201)
    }
    cluster.advance(100)
    return (cluster, keys[0], Array(keys[1...]))
  }

  /// The wall clock gains an hour, which voids the lease.
  private func jump(_ node: TestNode) { (node.clockJump, node.lease) = (3_600_000, 0) }

  @Test("the lag is what the cluster time has yet to catch up with")
  func bound() {
    var lag = ClockLag()
    func observe(_ cluster: UInt64, _ machine: UInt64, _ monotonic: UInt64, hasLease: Bool = false) -> UInt64 {
      lag.observe(cluster: cluster, machine: machine, monotonic: monotonic, hasLease: hasLease)
      return lag.milliseconds
    }
    #expect(observe(40_000, 50_000, 0) == 0, "the first turn")
    #expect(observe(41_000, 51_000, 1000, hasLease: true) == 0)
    #expect(observe(42_000, 52_100, 2000) == 0, "within the threshold")
    #expect(observe(42_000, 55_100, 2000) == 3000)
    #expect(observe(44_990, 55_100, 2000) == 10, "a report has arrived")
    #expect(observe(45_010, 55_100, 2000) == 0)
    #expect(observe(45_010, 10_000, 2000) == 0, "the clock was set back")
    #expect(observe(45_010, 16_000, 2000) == 6000, "that does not hide a later pause")
    #expect(observe(45_010, 10_000, 2000) == 6000, "nor an earlier one")
    #expect(observe(45_010, 11_000, 2000) == 7000, "pauses add up")
    #expect(observe(45_010, 90_000, 2000, hasLease: true) == 0)
    #expect(observe(46_010, 91_000, 3000) == 0, "the lease has explained the jump")
  }

  @Test("a value that may have expired is neither shown nor absent", arguments: [0, 1], [1, 2])
  func refused(node: Int, cores: Int) {
    let (cluster, short, others) = cluster(cores: cores)
    let clients = (0..<cores).map { cluster.nodes[node].connect($0) }
    // Repeated heads take the fast path.
    for client in clients + clients { client.send(request("GET", "/\(short)")) }
    cluster.settle()
    for client in clients { #expect(client.takeAnswers().map(\.status) == [200, 200]) }
    jump(cluster.nodes[node])
    cluster.advance(30_000)
    for client in clients { client.send(request("GET", "/\(short)")) }
    cluster.settle()
    for client in clients { #expect(client.takeAnswers().map(\.status) == [503]) }
    let batch = send(cluster, node, "POST", "/v1/batch", "[{\"op\":\"get\",\"key\":\"\(short)\"}]").first
    #expect(batch?.text.contains("\"status\":503") == true)
    #expect(send(cluster, node, "GET", "/v1/maps/default").first?.status == 503)
    if node == 0 { #expect(send(cluster, node, "GET", "/\(short)?read=committed").first?.status == 503) }
    for key in others { #expect(send(cluster, node, "GET", "/\(key)").first?.text == "1") }
  }

  @Test("a read waits for the lease, so a clock that was set forward fails no request", arguments: [0, 1])
  func waits(node: Int) {
    let (cluster, short, _) = cluster()
    let (reader, lister) = (cluster.nodes[node].connect(), cluster.nodes[node].connect())
    for _ in 0..<2 { reader.send(request("GET", "/\(short)")) }
    cluster.settle()
    #expect(reader.takeAnswers().count == 2)
    jump(cluster.nodes[node])
    reader.send(request("GET", "/\(short)"))
    lister.send(request("GET", "/v1/maps/default"))
    cluster.advance(200)
    #expect(reader.takeAnswers().isEmpty && lister.takeAnswers().isEmpty)
    cluster.nodes[node].lease = .max
    cluster.advance(200)
    #expect(reader.takeAnswers().map(\.text) == ["1"])
    #expect(lister.takeAnswers().first?.text.contains("\"\(short)\"") == true)
  }

  @Test("a core with waiting reads passes on reads of other cores' keys")
  func otherCores() {
    let (cluster, _, _) = cluster(cores: 2)
    let keys = (0..<2).map { cluster.key(of: 0, prefix: "short", core: $0) }
    for key in keys { #expect(send(cluster, 0, "PUT", "/\(key)?ttl=1m", "1").first?.status == 201) }
    cluster.advance(100)
    jump(cluster.nodes[0])
    // Each core first gets a read of its own key.
    let readers = [(0, 0), (1, 1), (0, 1), (1, 0)].map { core, owner in
      let reader = cluster.nodes[0].connect(core)
      reader.send(request("GET", "/\(keys[owner])?timeout=5s"))
      cluster.settle()
      return reader
    }
    #expect(readers.allSatisfy { $0.takeAnswers().isEmpty })
    cluster.nodes[0].lease = .max
    cluster.advance(200)
    for reader in readers { #expect(reader.takeAnswers().map(\.text) == ["1"]) }
  }

  @Test("listings that show no such value are answered", arguments: [0, 1], [1, 2])
  func unaffectedListings(node: Int, cores: Int) {
    let (cluster, short, _) = cluster(cores: cores)
    for path in ["config/a", "mixed/a", "mixed/b?ttl=1m", "lapsed/a", "lapsed/b?ttl=5s"] {
      #expect(send(cluster, 0, "PUT", "/v1/maps/\(path)", "1").first?.status == 201)
    }
    cluster.advance(100)
    jump(cluster.nodes[node])
    cluster.advance(30_000)
    for path in ["config", "config?order=key", "config?values=true", "mixed?prefix=a", "lapsed"] {
      let answer = send(cluster, node, "GET", "/v1/maps/\(path)").first
      #expect(answer?.status == 200 && answer?.text.contains("\"a\"") == true, "\(path)")
      #expect(answer?.text.contains("\"b\"") == false, "\(path)")
    }
    for path in ["mixed", "mixed?order=key", "mixed?values=true", "default?prefix=\(short)"] {
      let answer = send(cluster, node, "GET", "/v1/maps/\(path)").first
      #expect(answer?.status == 503 && answer?.text.contains("was paused") == true, "\(path)")
    }
  }

  @Test("the same holds for messages that may be past the age limit of their log", arguments: [0, 1])
  func messages(node: Int) {
    let (cluster, _, _) = cluster()
    for (log, age) in [("short", "1m"), ("long", "24h")] {
      #expect(send(cluster, 0, "PUT", "/v1/logs/\(log)", "{\"keep\":{\"age\":\"\(age)\"}}").first?.status == 200)
      #expect(send(cluster, 0, "POST", "/v1/logs/\(log)", "message").first?.status == 201)
    }
    cluster.advance(200)
    // A read that waits is retried at the owner, so that must lack its lease too.
    cluster.nodes.forEach(jump)
    let reader = cluster.nodes[node].connect()
    reader.send(request("GET", "/v1/logs/short/1?read=local"))
    cluster.advance(200)
    #expect(reader.takeAnswers().isEmpty)
    for node in cluster.nodes { node.lease = .max }
    cluster.advance(200)
    #expect(reader.takeAnswers().map(\.text) == ["message"])

    (cluster.nodes[node].clockJump, cluster.nodes[node].lease) = (7_200_000, 0)
    cluster.advance(30_000)
    for (path, status) in [("short?", 503), ("short/1?", 503), ("short?from=2&", 200), ("long/1?", 200)] {
      #expect(send(cluster, node, "GET", "/v1/logs/\(path)read=local").first?.status == status, "\(path)")
    }
  }
}
