import Basics
import Node
import Wire

extension SimulationOptions {
  /// An operator runs `kvd recover` on a minority that is only cut off, and the network heals. The last host is unused.
  package static func mistakenRecovery(_ seed: UInt64) -> SimulationOptions {
    var chance: Chance = Chance(seed: seed ^ 0x5B11)
    var options: SimulationOptions = calmWhole(
      hosts: chance.permille(500) ? 4 : 6, seconds: 100_000, clients: 0, seed: seed)
    (options.restartsCluster, options.splitsCluster, options.mayLoseMajority) = (true, true, true)
    options.settings = .init()
    options.cores = chance.permille(200) ? 2 : 1
    options.loss = chance.permille(300) ? 20 : 0
    return options
  }
}

// The majority must keep its writes, and accept new ones once the minority has restarted.
extension World {
  mutating func runMistakenRecovery() {
    let hasDisks: Bool = chance.permille(300)
    for number in hosts.indices where !hasDisks { hosts[number].disk = nil }
    startCluster(withDiskFault: false)
    let first: Int = chance.below(members.count)
    let order: [Int] = members.map { ($0 + first) % members.count }
    let (minority, majority) = (Array(order[..<(order.count / 2)]), Array(order[(order.count / 2)...]))
    advance(3000)
    var keys: [String] = write(through: order, for: 1000, concern: "all")

    checker.allowsSplit = true
    let links: [(from: Int, to: Int)] = minority.flatMap { one in majority.flatMap { [(one, $0), ($0, one)] } }
    let cut: Int = network.begin(links, .all)
    advance(2000)
    keys += write(through: majority, for: chance.below(4000))
    giveUp(majority, at: minority)
    guard isRunning else { return }
    advance(chance.below(chance.permille(500) ? 500 : 4000))
    network.end(cut)
    trace.add(now, "", "the network heals")
    keys += write(through: majority, for: 4000)

    // Of five nodes, a third one would take the last copy of some partitions with it.
    if majority.count == 2, chance.permille(500) {
      let victim: Int = majority[chance.below(2)]
      kill(victim)
      revive(victim, within: 15 * World.second)
      expect("the majority does not recover from one crash") { majority.allSatisfy($0.isReady) }
      keys += write(through: majority, for: 2000)
    }
    restartEmpty(minority)
    expect("the nodes do not form one cluster") { world in
      order.allSatisfy { world.isReady($0) && world.hosts[$0].machine?.view.topology?.memberCount == order.count }
    }
    for key in keys { expect("\(key) is lost") { $0.call(majority[0], "GET", "/\(key)?read=linearizable") == 200 } }
    for key in keys { expect("\(key) cannot be written") { $0.call(minority[0], "PUT", "/\(key)", body: []) == 200 } }
  }

  /// Returns the keys whose writes were acknowledged.
  private mutating func write(through nodes: [Int], for milliseconds: Int, concern: String = "majority") -> [String] {
    var keys: [String] = []
    let end: UInt64 = now + UInt64(milliseconds) * 1_000_000
    while isRunning, now < end {
      restarts.writes += 1
      let (key, node) = ("w\(restarts.writes)", nodes[chance.below(nodes.count)])
      if call(node, "PUT", "/\(key)?w=\(concern)&timeout=100ms", body: [0x76]) == 201 { keys.append(key) }
      advance(chance.below(100))
    }
    return keys
  }

  mutating func giveUp(_ lost: [Int], at survivors: [Int]) {
    let ids: [NodeID] = lost.compactMap { hosts[$0].machine?.view.identity.id }
    for number in survivors {
      for id in ids { hosts[number].machine?.node.handle(.command(.removeMember(id)), now: hosts[number].clock(now)) }
      afterStep(number)
    }
    expect("the minority elects no leader") { world in survivors.allSatisfy { world.hosts[$0].control?.leader != nil } }
  }

  /// The runbook's entry for two clusters, with empty data directories.
  mutating func restartEmpty(_ nodes: [Int]) {
    for number in nodes where hosts[number].isUp { kill(number) }
    for number in nodes {
      if hosts[number].disk != nil { hosts[number].disk = SimulatedDisk() }
      revive(number, within: World.second)
    }
  }

  private mutating func expect(_ failure: String, until condition: (inout World) -> Bool) {
    if !wait(seconds: 60, until: condition) { checker.violate(.survivesSplit, failure, now) }
  }
}
