import KVClientCore
import Testing
import Wire

/// Addresses that lead to a different cluster.
@Suite struct ClusterPinTests {
  private let other = UniqueID(high: 8, low: 9)

  /// Submits an increment, and returns whether it succeeded.
  private func write(_ tag: UInt64, _ network: inout TestNetwork) -> Bool {
    network.core.submit(increment("k\(tag)", once: "\(tag)"), tag, deadline: network.now + 3000, now: network.now)
    network.run()
    if case .success = network.results[tag] { return true }
    return false
  }

  @Test(
    "a client never writes to another cluster at an address from the ring",
    arguments: [UniqueID.none, UniqueID(high: 8, low: 9)])
  func ringAddress(cluster: UniqueID) {
    var network = TestNetwork(["tunnel"])
    network.store.ring = testRing(1...1)
    network.clusters["10.0.0.1:3100"] = cluster
    for tag in 1...20 as ClosedRange<UInt64> { _ = write(tag, &network) }
    #expect(network.connects.contains("10.0.0.1:3100"))
    network.unreachable = ["tunnel"]
    for (number, link) in network.links where link.address == "tunnel" { network.breakConnection(number) }
    let succeeded = write(21, &network)
    #expect(!succeeded && network.store.executed == 20)
  }

  @Test("a client does not follow a configured address to a cluster of another name", arguments: ["shop", "dev", nil])
  func name(new: String?) {
    var network = TestNetwork(["tunnel"])
    network.store.ring = testRing(1...1)
    network.unreachable = ["10.0.0.1:3100"]
    network.clusterName = "shop"
    let before = write(1, &network)
    (network.clusters["tunnel"], network.clusterName) = (other, new)
    network.store.ring?.cluster = other
    for number in network.links.keys { network.breakConnection(number) }
    let after = write(2, &network)
    #expect(before && after == (new != "dev"))
    #expect(network.events.contains(.foreignNode(address: "tunnel")) == (new == "dev"))
  }

  @Test("a single connection to another cluster does not make a client move")
  func strayNode() {
    var network: TestNetwork = TestNetwork(["a"])
    for tag in 1...5 as ClosedRange<UInt64> {
      let isWritten: Bool = write(tag, &network)
      network.breakConnection()
      network.clusters["a"] = other
      network.core.submit(nil, 100 + tag, deadline: network.now + 3000, now: network.now)
      network.now += 1000
      _ = network.step()
      network.exchange()
      network.clusters = [:]
      #expect(isWritten)
    }
    #expect(!network.events.contains(.clusterReplaced(old: "\(TestNode.cluster)", new: "\(other)")))
  }

  @Test("a client reports a new cluster at a configured address, or rejects it", arguments: [true, false])
  func configuredAddress(follows: Bool) {
    var network = TestNetwork(["a"])
    network.core = ClientCore(addresses: ["a"], sender: UniqueID(high: 5, low: 6), seed: 1, followsNewCluster: follows)
    let before = write(1, &network)
    network.clusters["a"] = other
    network.breakConnection()
    let after = write(2, &network)
    #expect(before && after == follows)
    #expect(network.events.contains(.clusterReplaced(old: "\(TestNode.cluster)", new: "\(other)")) == follows)
  }
}
