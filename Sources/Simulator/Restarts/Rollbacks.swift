import Basics
import Node
import Topology
import Wire

// Restarts of clusters that have both journals and snapshots, as with the default options of `--data-dir`.
extension World {
  /// Some disks fill up, so that the snapshots on the others get ahead of their journals. Then nodes stop or crash.
  mutating func runRollback() {
    let interval = Int(options.node.snapshotInterval!)
    startCluster(withDiskFault: false)
    writeKeys(milliseconds: 2 * interval)
    advance(1000)
    guard isRunning else { return }
    guard members.count > 1, chance.permille(750) else { return crashWhileIdle(interval: interval) }
    if members.count > Topology.maximumKeepers, chance.permille(400) { return stopWithHungDisks() }
    let keeper: NodeID = hosts[0].machine!.view.topology!.keepers[0].id
    let full: [Int] = members.filter { hosts[$0].machine!.view.identity.id != keeper }
    for number in full { hosts[number].disk!.isFull = true }
    report.faults.diskFaults += 1
    writeKeys(milliseconds: 5 * interval)
    switch chance.below(3) {
    case 0:
      for number in members { signal(number) }
      if !wait(seconds: 30, until: { $0.hosts.allSatisfy { !$0.isUp } }) {
        checker.violate(.keepsSavedData, "the nodes have not stopped", now)
      }
      restarts.noteSnapshot(began: .max)
      failPower()
    case 1:
      failPower()
      (restarts.unsaved, restarts.promised) = ([], [])
    default:
      for number in full { cutPower(number) }
      (restarts.unsaved, restarts.promised) = ([], [])
    }
    restart()
    writeKeys(milliseconds: 4 * interval)
  }

  /// The cluster stops before the other nodes have noticed that their disks hang. The final snapshot has their data.
  private mutating func stopWithHungDisks() {
    let keepers: [NodeID] = hosts[0].machine!.view.topology!.keepers.map(\.id)
    for number in members where !keepers.contains(hosts[number].machine!.view.identity.id) {
      hosts[number].disk!.hung = now..<now + 60 * World.second
    }
    report.faults.diskFaults += 1
    writeKeys(milliseconds: 3000)
    for number in members { signal(number) }
    advance(8000)
    restarts.noteSnapshot(began: .max)
    failPower()
    restart()
  }

  /// A crash long after the last write loses nothing, so no file may be left to the operator.
  private mutating func crashWhileIdle(interval: Int) {
    advance(UInt64(3 * interval))
    // Shortly after a snapshot has begun, the journals cannot show yet that they have its data.
    _ = wait(seconds: 10) { $0.hosts[0].control!.clock.time($0.hosts[0].clock($0.now)) % UInt64(interval) >= 900 }
    failPower()
    restart()
    writeKeys(milliseconds: interval)
    guard let file = hosts.flatMap({ $0.disk!.snapshots }).first(where: { !$0.hasSuffix(".kvd") }) else { return }
    checker.violate(.keepsSavedData, "\(file) is set aside after a harmless crash", now)
  }

  private mutating func restart() {
    for host in hosts { host.disk!.repair() }
    advance(1000)
    for number in members where !hosts[number].isUp { revive(number, within: World.second) }
    advance(1000)
    guard wait(seconds: 120, until: { $0.members.allSatisfy($0.isReady) }) else {
      return checker.violate(.keepsSavedData, "the cluster has not started: \(waitingReasons)", now)
    }
    checkPromisedKeys()
  }
}
