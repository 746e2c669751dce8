import Testing
import Wire

@testable import Basics
@testable import ControlPlane
@testable import ServerWire

/// Whom a node asks that seeks a cluster.
@Suite struct ClusterDiscoveryTests {
  private static func id(_ number: UInt64) -> NodeID { NodeID(high: number, low: 0) }
  private static func cluster(_ number: UInt64) -> ClusterID { ClusterID(high: number, low: 0) }

  /// A seeker that hears members of clusters, each of which says who leads.
  private struct Seeker {
    var now: UInt64 = 1_000 * ClusterSettings.millisecond
    var chance = Chance(seed: 1)
    var discovery = Discovery(
      id(99), nameHash: 1, settings: ClusterSettings(), now: 1_000 * ClusterSettings.millisecond)
    /// The clusters that it asked to be let in.
    var asked: Set<ClusterID> = []

    /// Hears the clusters four times a second; those that nobody leads are `leaderless`.
    mutating func run(milliseconds: Int, _ clusters: [UInt64], leaderless: [UInt64] = [], hasData: Bool = true) {
      asked = []
      let join = Join(http: .none, receiver: .none, weight: 100, name: "")
      for step in 0..<milliseconds / 10 {
        now += 10 * ClusterSettings.millisecond
        for number in clusters + leaderless where step % 25 == 0 {
          let hello = Hello(
            nameHash: 1, isMember: true, isWritten: hasData, expect: 1, size: hasData ? 3 : 1, index: LogIndex(9),
            leader: clusters.contains(number) ? id(10 * number) : .none, leaderAddress: PeerAddress(v4: 1, port: 1),
            seen: [])
          let address = PeerAddress(v4: 2, port: 1)
          discovery.receive(hello: hello, from: id(10 * number + 1), address, cluster: cluster(number), now, &chance)
        }
        discovery.tick(now, join: join, &chance)
        for message in discovery.output { if case .join = message.body { asked.insert(message.cluster) } }
        discovery.output = []
      }
    }
  }

  @Test("it asks a cluster that is led for as long as it hears it, founds one when that has neither leader nor data")
  func patient() {
    var seeker = Seeker()
    seeker.run(milliseconds: 20_000, [1], hasData: false)
    seeker.run(milliseconds: 1_000, [1], hasData: false)
    #expect(seeker.asked == [Self.cluster(1)] && seeker.discovery.founded == nil)
    seeker.run(milliseconds: 2_000, [], leaderless: [1], hasData: false)
    #expect(seeker.discovery.founded == nil)
    seeker.run(milliseconds: 3_000, [], leaderless: [1], hasData: false)
    #expect(seeker.discovery.founded != nil)
  }

  @Test(
    "a slow start or a pause does not shorten the time for which it listens, and a long one restarts it",
    arguments: [(0, 900, 600), (300, 900, 300), (0, 5_000, 600), (590, 5_000, 600)])
  func stalled(after: Int, stall: UInt64, remaining: Int) {
    var seeker = Seeker()
    seeker.run(milliseconds: after, [])
    seeker.now += stall * ClusterSettings.millisecond
    seeker.run(milliseconds: remaining - 110, [])
    #expect(seeker.discovery.founded == nil)
    seeker.run(milliseconds: 200, [])
    #expect(seeker.discovery.founded != nil)
  }

  @Test("it founds a cluster although it keeps stalling")
  func starved() {
    var seeker = Seeker()
    for _ in 0..<10 {
      seeker.now += 900 * ClusterSettings.millisecond
      seeker.run(milliseconds: 10, [])
    }
    #expect(seeker.discovery.founded != nil)
  }

  @Test("it goes on asking one that has data and no leader, but asks another one at once that is led")
  func leaderless() {
    var seeker = Seeker()
    seeker.run(milliseconds: 20_000, [], leaderless: [1])
    #expect(seeker.asked == [Self.cluster(1)] && seeker.discovery.founded == nil)
    seeker.run(milliseconds: 500, [2], leaderless: [1], hasData: false)
    #expect(seeker.asked.contains(Self.cluster(2)))
  }

  @Test("of two clusters that are led it asks the other one when the first has not let it in")
  func fickle() {
    var seeker = Seeker()
    seeker.run(milliseconds: 1_000, [1])
    seeker.run(milliseconds: 1_000, [1, 2])
    #expect(seeker.asked == [Self.cluster(1)])
    seeker.run(milliseconds: 6_000, [1, 2])
    #expect(seeker.asked == [Self.cluster(1), Self.cluster(2)] && seeker.discovery.founded == nil)
  }
}
