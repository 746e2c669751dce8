import Basics
import Node
import Topology
import Wire

// Restarts after which some directories have missed a part of the cluster's history.
extension World {
  mutating func runBranches() {
    startCluster(withDiskFault: false)
    writeKeys(milliseconds: 4 * Int(options.node.snapshotInterval!))
    guard isRunning else { return }
    if members.count == 5 {
      loseKeepers()
    } else if chance.permille(500) {
      recoverCutOffNode()
    } else {
      interruptStop()
    }
  }

  /// Runs `kvd recover` at a node until it serves without these others.
  private mutating func continueWithout(_ lost: [NodeID], at number: Int) {
    advance(5000)
    for id in lost { hosts[number].machine?.node.handle(.command(.removeMember(id)), now: hosts[number].clock(now)) }
    afterStep(number)
    if !wait(seconds: 120, until: { $0.isReady(number) }) {
      checker.violate(.keepsSavedData, "n\(number) has not recovered", now)
    }
  }

  private func id(_ number: Int) -> NodeID { hosts[number].machine!.view.identity.id }

  /// The keepers crash, and return only after the others have lost partitions and stopped.
  private mutating func loseKeepers() {
    let keepers = hosts[0].machine!.view.topology!.keepers.map(\.id)
    let survivor = members.first { !keepers.contains(id($0)) }!
    for number in members where keepers.contains(id(number)) { kill(number) }
    (restarts.unsaved, restarts.promised) = ([], [])
    report.faults.majorityLosses += 1
    continueWithout(keepers, at: survivor)
    writeKeys(milliseconds: 3 * Int(options.node.snapshotInterval!))
    stopCluster()
    startCluster(withDiskFault: false)
    writeKeys(milliseconds: 8 * Int(options.node.snapshotInterval!))
  }

  /// An operator recovers a node that is only cut off, and stops it again. The others continue.
  private mutating func recoverCutOffNode() {
    let lone = chance.below(members.count)
    let others = members.filter { $0 != lone }
    let cut = network.begin(others.flatMap { [(from: $0, to: lone), (from: lone, to: $0)] }, .all)
    checker.allowsSplit = true
    continueWithout(others.map(id), at: lone)
    signal(lone)
    _ = wait(seconds: 30) { !$0.hosts[lone].isUp }
    stop(lone)
    network.end(cut)
    writeKeys(milliseconds: 4 * Int(options.node.snapshotInterval!))
    stopCluster()
    launch(members)
    expectOwnData(despite: lone)
  }

  /// A keeper saves the final snapshot and dies. A new node joins before the others have stopped, so they continue.
  private mutating func interruptStop() {
    hosts[2].disk!.hung = now..<now + 9 * World.second
    for number in members { signal(number) }
    _ = wait(seconds: 5) { $0.hosts[0].disk!.newestRank.isFinal }
    kill(0)
    advance(2000)
    start(stranger)
    _ = wait(seconds: 40) { !$0.hosts[1].isUp && !$0.hosts[2].isUp }
    for number in 1...2 where !hosts[number].isUp { start(number) }
    _ = wait(seconds: 20) { $0.isReady(1) && $0.isReady(2) }
    writeKeys(milliseconds: 4 * Int(options.node.snapshotInterval!))
    failPower()
    for host in hosts { host.disk!.repair() }
    advance(1000)
    for number in hosts.indices { hosts[number].expect = hosts.count }
    launch(stranger..<hosts.count)
    startCluster(withDiskFault: false)
  }
}
