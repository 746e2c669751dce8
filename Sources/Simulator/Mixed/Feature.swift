import Basics
import ControlPlane
import Engine
import Node
import Wire

/// Something that each seed of the mixed mode switches on or off (swarm testing; Groce et al., 2012).
package enum Feature: String, CaseIterable, Sendable {
  // Configuration.
  case shards, zones, disks, joinList, otherCopies, clusterKey, leaveDelay, subnet
  // Workload.
  case library, batches, atomicBatches, eviction, bulk, watchers, pipelining, caches, expiry, logs, longValues
  case listings, queues, retries, deletions
  // Operator actions.
  case rollingRestart, scaleOut, scaleIn, drain, replacement, fullRestart
  // Faults that last for a while.
  case isolation, blockedTCP, firewall, blackout, cutOffNewcomers, partitions, pauses, stoppedClocks, badLinks
  case stuckCores, diskFaults, memoryPressure, targetedFaults
  // Other faults.
  case crashes, lostMachines, multipleCrashes, packetFaults, clockDrift
  /// Half of the processes run with `--timeout-scale 2`.
  case timeoutScales
  // Only with `disks`.
  case powerFailures, lateStarts, slowDisks, replacedDisks

  fileprivate static let drawnLast: [Feature] = [.listings, .queues, .retries, .deletions]
  static let ofDisks: [Feature] = [.powerFailures, .lateStarts, .slowDisks, .replacedDisks]

  /// The share of seeds that have it, in thousandths.
  private var probability: Int {
    switch self {
    case .eviction, .bulk: 40
    case .multipleCrashes, .longValues, .leaveDelay, .timeoutScales: 150
    case .listings, .shards, .zones, .disks, .otherCopies, .watchers, .stoppedClocks, .memoryPressure, .targetedFaults:
      200
    case .library, .atomicBatches, .pipelining, .caches, .expiry, .logs, .packetFaults, .badLinks, .firewall: 300
    case .queues, .retries: 350
    case .deletions: 200
    case .crashes: 800
    default: 500
    }
  }

  static func draw(_ features: [Feature], _ random: inout Chance) -> Set<Feature> {
    Set(features.filter { random.permille($0.probability) })
  }
}

extension SimulationOptions {
  /// The mixed mode: any combination of features, faults and operator actions, with the default timeouts.
  ///
  /// - Parameters:
  ///   - enabled: features that are on whatever the seed says.
  ///   - disabled: features that are off whatever the seed says.
  package static func mixed(
    _ seed: UInt64, with enabled: Set<Feature> = [], without disabled: Set<Feature> = []
  ) -> SimulationOptions {
    var random: Chance = Chance(seed: seed ^ 0x313ED)
    var options: SimulationOptions = SimulationOptions(seed: seed)
    let general: [Feature] = Feature.allCases.filter {
      !Feature.ofDisks.contains($0) && !Feature.drawnLast.contains($0)
    }
    options.features = Feature.draw(general, &random).union(enabled).subtracting(disabled)
    options.drawCluster(&random)
    options.drawWorkload(&random)
    options.drawNetwork(&random)
    if options.has(.disks) { options.features!.formUnion(Feature.draw(Feature.ofDisks, &random).subtracting(disabled)) }
    // Simulated values are too small to use up the default.
    if random.permille(300) { options.turnBudget = 0 }
    // Last, so that the kept seeds retain their other features.
    options.features!.formUnion(Feature.draw(Feature.drawnLast, &random).subtracting(disabled))
    return options
  }

  /// The largest `--timeout-scale` of any process.
  var timeoutScale: UInt64 { has(.timeoutScales) ? 2 : 1 }

  func has(_ feature: Feature) -> Bool { features?.contains(feature) ?? false }

  private mutating func drawCluster(_ random: inout Chance) {
    settings = ClusterSettings()
    hosts = random.pick([1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5])
    latecomers = Deployment.addresses - hosts
    settings.expect = random.pick([1, 3, 3])
    if has(.otherCopies) { settings.copies = random.pick([1, 2, 2, 5]) }
    // Filling the memory of more than two cores would take too long.
    cores = !has(.shards) ? 1 : has(.eviction) ? 2 : random.pick([2, 2, 3, 4])
    if cores > 1 {
      shards = CoreLayout(cores: cores, shards: random.permille(500) ? nil : 1 + random.below(cores)).shards
      (movesConnections, corksLinks) = (random.permille(500), random.permille(500))
    }
    memory *= cores
    if has(.zones) {
      let names: [String] = random.pick([["a", "b"], ["a", "b", "c"], ["a", "b", "c"], ["a", "b", "c", ""]])
      zones = (0..<Deployment.addresses).map { names[$0 % names.count] }
    }
    (hasJournals, isKeyed) = (has(.disks), has(.clusterKey))
    node.snapshotInterval = random.pick([node.snapshotInterval, node.snapshotInterval, 10_000, nil])
    if has(.leaveDelay) { limits.leaveDelay = Limits.leaveDelayInKubernetes }
    node.leaveDelay = limits.leaveDelay
  }

  private mutating func drawWorkload(_ random: inout Chance) {
    (clients, think, keys) = (1 + random.below(3), random.pick([50, 200, 200]), random.pick([3, 5, 10]))
    stickiness = random.pick([0, 300])
    if has(.library) { libraries = 1 }
    if has(.batches) { batches = 200 }
    if has(.atomicBatches) { transfers = 200 }
    if has(.watchers) { watchers = 1 }
    if has(.caches) { cachedKeys = 2 }
    if has(.expiry) { mortalKeys = 2 }
    if has(.logs) { logs = 1 }
    if has(.longValues) { longValues = 100 }
    if has(.bulk), !has(.eviction) {
      (bulkKeys, bulkSpread, storeGeometry) = (1500, 8, random.pick([.tiny, .standard]))
    }
    // `--evict lru` would also apply to the accounts. Otherwise the map of the filler permits eviction by itself.
    if has(.eviction), transfers + logs == 0 { eviction = .lru }
  }

  private mutating func drawNetwork(_ random: inout Chance) {
    delay = random.pick([50...500, 200...2000, 1000...5000])
    // Slow turns take several changes of the topology at once, which is also cheaper to simulate.
    (turn, adoptionTime) = (random.pick([2_000, 20_000, 300_000]), random.pick([0, 2_000_000, 5_000_000, 5_000_000]))
    (oddPartitions, pausesInTurns) = (400, 500)
    if has(.clockDrift) { (drift, skew) = (random.pick([200, 9000]), random.pick([50, 600_000])) }
    guard has(.packetFaults) else { return }
    (loss, duplication, corruption) = (random.pick([0, 5, 20]), random.pick([0, 20]), random.pick([0, 2]))
    (replay, forgery, streamCorruption) = (random.pick([0, 2]), random.pick([0, 2]), random.pick([0, 1]))
    tail = random.pick([0, 20_000, 100_000])
  }
}

extension Chance {
  /// One element of a list that is not empty.
  mutating func pick<Element>(_ elements: [Element]) -> Element { elements[below(elements.count)] }

  /// A duration in nanoseconds, between half and all of one of these numbers of milliseconds.
  mutating func duration(_ milliseconds: [UInt64]) -> UInt64 {
    let half: UInt64 = pick(milliseconds) * 500_000
    return half + below(half)
  }
}
