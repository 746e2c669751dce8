import CoreStub
import Wire

@testable import Basics
@testable import ControlPlane
@testable import Topology

/// Control planes that start one after the other on a network whose links can be cut.
struct Street {
  var now: UInt64 = 1_000 * ClusterSettings.millisecond
  var chance = Chance(seed: 7)
  var nodes: [ControlPlane] = []
  var events: [[ClusterEvent]] = []
  /// Whose address each has: its own, or that of one that is gone.
  var places: [Int] = []
  /// Nodes that are gone, and directed links that carry nothing.
  var dead: Set<Int> = []
  var cut: Set<[Int]> = []
  /// The last beacon of each.
  var beacons: [Int: [UInt8]] = [:]

  static func id(_ number: Int) -> NodeID { NodeID(high: UInt64(number) + 1, low: 0) }
  static func address(_ number: Int) -> PeerAddress { PeerAddress(v4: UInt32(number) + 1, port: 3100) }
  static func key(_ secret: UInt64) -> BeaconKey {
    BeaconKey { bytes in
      let code = xxh3(bytes.baseAddress, count: bytes.count, seed: secret)
      return BeaconCode(first: code, last: ~code)
    }
  }

  /// Starts one more node, whose operator listed these; its number.
  @discardableResult
  mutating func start(
    join: [Int]? = nil, key: UInt64? = nil, expect: Int = 1, at place: Int? = nil, mutation: Mutation? = nil
  ) -> Int {
    var settings = ClusterSettings()
    settings.expect = expect
    settings.mutation = mutation
    let number = nodes.count
    places.append(place ?? number)
    nodes.append(
      ControlPlane(
        NodeIdentity(id: Self.id(number), name: "n\(number)"), settings: settings, key: key.map(Self.key), now: now))
    events.append([])
    if let join { tell(number, join) }
    return number
  }

  /// The list of a node's operator stands for these nodes now.
  func tell(_ number: Int, _ join: [Int], unresolved: [String] = []) {
    nodes[number].setJoin(
      JoinList(
        join.map { .init(Self.address($0), isOwn: $0 == number) },
        unresolved: unresolved.map { .init(name: $0, reason: "Name or service not known") }), now: now)
  }

  mutating func cut(_ one: Int, _ other: Int) { cut.formUnion([[one, other], [other, one]]) }

  mutating func run(milliseconds: Int) {
    for _ in 0..<milliseconds / 10 {
      now += 10 * ClusterSettings.millisecond
      for number in nodes.indices where !dead.contains(number) {
        nodes[number].tick(now, &chance)
        carryOut(number)
      }
    }
  }

  /// It didn't come to that within a minute.
  struct TooLong: Error {}

  /// Runs until something holds; after how many milliseconds.
  @discardableResult
  mutating func run(until holds: (Street) -> Bool) throws -> Int {
    for step in 0..<6000 {
      if holds(self) { return 10 * step }
      run(milliseconds: 10)
    }
    throw TooLong()
  }

  private mutating func carryOut(_ from: Int) {
    let effects = nodes[from].effects
    nodes[from].effects = []
    if effects.contains(.topologyChanged), let topology = nodes[from].topology {
      nodes[from].setPartitionRequests(CoreStub.requests(of: nodes[from].id, in: topology), now: now)
    }
    for effect in effects {
      switch effect {
      case .send(let to, let datagram):
        for number in nodes.indices where places[number] == Int(to.v4!) - 1 { deliver(datagram, from, number) }
      case .broadcast(let datagram):
        beacons[from] = datagram
        for to in nodes.indices where to != from { deliver(datagram, from, to) }
      case .event(let event): events[from].append(event)
      default: break
      }
    }
  }

  mutating func deliver(_ datagram: [UInt8], _ from: Int, _ to: Int) {
    guard nodes.indices.contains(to), dead.isDisjoint(with: [from, to]), !cut.contains([from, to]) else { return }
    nodes[to].receive(datagram, from: Self.address(places[from]), now, &chance)
    carryOut(to)
  }

  /// Whether these are active members of one cluster that is led.
  func areOne(_ numbers: [Int]) -> Bool {
    let cluster = nodes[numbers[0]].cluster
    return cluster != .none
      && numbers.allSatisfy { number in
        nodes[number].cluster == cluster && nodes[number].leader != nil
          && nodes[number].topology?.member(Self.id(number))?.state == .active
      }
  }

  /// Foundings, of whichever cluster.
  var foundings: Int {
    var found: Set<ClusterID> = []
    for case .founded(let cluster, _) in events.joined() { found.insert(cluster) }
    return found.count
  }

  func told(_ number: Int) -> [Waiting] {
    events[number].compactMap { if case .waiting(let waiting) = $0 { waiting } else { nil } }
  }
}
