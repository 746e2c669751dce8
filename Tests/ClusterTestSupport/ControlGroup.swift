import CoreStub
import Wire

@testable import Basics
@testable import ControlPlane
@testable import Topology

/// A few control planes on a network that delivers at once, each with settings of its own.
struct ControlGroup {
  var now: UInt64 = 1_000_000_000
  /// Milliseconds since 1970 at `now` 0.
  var wall: UInt64 = 1_800_000_000_000
  /// By how many milliseconds each node's clock is ahead of that.
  var ahead: [Int] = []
  /// Nanoseconds that each node's monotonic clock has missed.
  var missed: [UInt64] = []
  var chance = Chance(seed: 1)
  var nodes: [ControlPlane] = []
  var events: [[ClusterEvent]] = []
  /// Nodes that say and hear nothing, for now or for ever.
  var dead: Set<Int> = []
  /// Nodes that hear the others, but are not heard.
  var muted: Set<Int> = []
  /// Nodes whose partition requests come from `CoreStub`.
  var stubbed: Set<Int> = []
  /// Which host each node is on: its own, unless it takes another one's.
  var hosts: [Int] = []
  /// Called whenever a node has received a datagram, for states that last less than a tick.
  var observer: (ControlPlane) -> Void = { _ in }

  static func id(_ number: Int) -> NodeID { NodeID(high: UInt64(2 * number) + 1, low: 0) }
  static func address(_ number: Int) -> PeerAddress { PeerAddress(v4: UInt32(number) + 1, port: 3100) }

  /// Starts one more node, which understands this feature level. With `hasData` partitions move only when owners ask
  /// for it, which nobody does here.
  mutating func start(
    level: UInt8 = FeatureLevel.current, ahead: Int = 0, on host: Int? = nil, hasData: Bool = false,
    zone: String = "", timeoutScale: Int = 1
  ) {
    hosts.append(host ?? nodes.count)
    var settings = ClusterSettings()
    settings.level = level
    if !hasData { stubbed.insert(nodes.count) }
    self.ahead.append(ahead)
    missed.append(0)
    var identity = NodeIdentity(id: Self.id(nodes.count).withTimeoutScale(timeoutScale), name: "n\(nodes.count)")
    identity.memory = 64
    identity.zone = zone
    identity.version = "1.\(nodes.count)"
    nodes.append(
      ControlPlane(identity, settings: settings, now: now, wall: clock(nodes.count)))
    events.append([])
  }

  /// What a node's machine says the time is.
  func clock(_ node: Int) -> UInt64 { UInt64(Int(wall + now / ClusterSettings.millisecond) + ahead[node]) }

  func monotonic(_ node: Int) -> UInt64 { now - missed[node] }

  /// The cluster's time by a node.
  func time(_ node: Int) -> UInt64 { nodes[node].clock.time(monotonic(node)) }

  mutating func run(milliseconds: Int) {
    for _ in 0..<milliseconds / 10 {
      now += 10 * ClusterSettings.millisecond
      for number in nodes.indices where !dead.contains(number) {
        nodes[number].setWall(clock(number), now: monotonic(number))
        nodes[number].tick(monotonic(number), &chance)
        carryOut(number)
      }
    }
  }

  /// Runs until something holds; whether it came to that within a minute.
  mutating func run(until holds: (ControlGroup) -> Bool) -> Bool {
    for _ in 0..<600 {
      if holds(self) { return true }
      run(milliseconds: 100)
    }
    return holds(self)
  }

  mutating func carryOut(_ from: Int) {
    let effects = nodes[from].effects
    nodes[from].effects = []
    if stubbed.contains(from), effects.contains(.topologyChanged), let topology: Topology = nodes[from].topology {
      nodes[from].setPartitionRequests(CoreStub.requests(of: nodes[from].id, in: topology), now: now)
    }
    for effect in effects {
      switch effect {
      case .send(let to, let datagram):
        if let node = hosts.lastIndex(of: Int(to.v4! - 1)) { deliver(datagram, from, node) }
      case .broadcast(let datagram): for to in nodes.indices where to != from { deliver(datagram, from, to) }
      case .event(let event): events[from].append(event)
      default: break
      }
    }
  }

  mutating func deliver(_ datagram: [UInt8], _ from: Int, _ to: Int) {
    guard !dead.contains(to), !dead.contains(from), !muted.contains(from) else { return }
    nodes[to].receive(datagram, from: Self.address(hosts[from]), monotonic(to), &chance)
    observer(nodes[to])
    carryOut(to)
  }

  /// The numbers of those that are active members as node 0 knows it.
  func active(by node: Int = 0) -> [Int] {
    nodes.indices.filter { nodes[node].topology?.member(nodes[$0].id)?.state == .active }
  }
}
