import Basics
import Node

extension SimulationOptions {
  /// The power fails on all machines, and the clock of one is wrong afterwards. The last host is unused.
  package static func wrongClock(_ seed: UInt64) -> SimulationOptions {
    var options: SimulationOptions = missedPause(seed)
    (options.pausesMajority, options.hasWrongClock, options.hasJournals) = (false, true, true)
    return options
  }
}

// A lock must last as long as promised, whichever node proposes the restart of the cluster.
extension World {
  mutating func runWrongClock() {
    startCluster(withDiskFault: false)
    advance(3000)
    let lock: (path: String, expiry: UInt64) = takeLock(at: chance.below(members.count))
    advance(chance.below(3000))
    for number in members {
      cutPower(number)
      hosts[number].disk!.repair()
    }
    hosts[chance.below(members.count)].skew += 3_600_000
    advance(chance.below(10_000))
    for number in members { revive(number, within: chance.permille(500) ? 20_000_000 : 3 * World.second) }
    for number in members { checkLock(lock, at: number) }
  }
}
