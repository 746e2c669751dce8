import Basics
import Journal
import Wire

/// The options of a node that concern its cores. The server and the simulator both configure their cores with it.
package struct EngineConfiguration {
  private let name: String
  private let version: String
  private let nodeID: (UInt64, UInt64)
  private let layout: CoreLayout
  private let limits: Limits
  /// `--memory`, in bytes.
  private let memory: Int
  private let eviction: Eviction
  private let logLevel: LogLevel
  private let keys: KeyRing
  private let journal: (any JournalChannel)?

  package init(
    name: String, version: String, nodeID: (UInt64, UInt64), layout: CoreLayout, limits: Limits, memory: Int,
    eviction: Eviction, logLevel: LogLevel, keys: KeyRing, journal: (any JournalChannel)?
  ) {
    (self.name, self.version, self.nodeID) = (name, version, nodeID)
    (self.layout, self.limits, self.memory, self.eviction) = (layout, limits, memory, eviction)
    (self.logLevel, self.keys, self.journal) = (logLevel, keys, journal)
  }

  /// Returns the configuration of each core. The caller creates the shared objects, since the engine has no locks.
  ///
  /// - Parameters:
  ///   - base: a reservation of `plan.count` bytes that outlives the cores.
  ///   - makeBudget: creates a budget of the given number of bytes.
  ///   - ledger: an empty ledger of the node.
  package func cores(
    _ plan: MemoryPlan, base: UnsafeMutableRawPointer, makeBudget: (Int) -> any MemoryBudget,
    ledger: any SharedLedger
  ) -> [CoreConfiguration] {
    let (count, shards): (Int, Int) = (layout.cores, layout.shards)
    let budget: any MemoryBudget = makeBudget(memory)
    let budgets: BudgetPlan = BudgetPlan(memory: memory, layout, hasJournal: journal != nil)
    let quota: MemoryQuota = MemoryQuota(budget, cores: shards, share: memory / shards, ceiling: plan.mostPerCore)
    let stagingQuota: MemoryQuota = MemoryQuota(
      eviction == .none ? budget : makeBudget(0), cores: max(1, count - shards), share: memory / count,
      ceiling: plan.mostPerCore, allowance: budgets.stagingAllowance(largestValue: limits.value))
    return (0..<count).map { (core: Int) -> CoreConfiguration in
      let isShard: Bool = core < shards
      var configuration: CoreConfiguration = CoreConfiguration(
        index: core, count: count, limits: layout.limits(of: core, limits), name: name, version: version,
        logLevel: logLevel, eviction: eviction, memory: base, memoryCount: plan.count, memoryRange: plan.records(core),
        extents: plan.extents(core), memoryLimit: isShard ? (memory + core) / shards : memory / count, nodeID: nodeID)
      configuration.shardCount = shards
      configuration.extentEnds = (0..<count).map { plan.extents($0).upperBound }
      configuration.memoryQuota = count == 1 ? nil : isShard ? quota : stagingQuota
      configuration.plan = budgets
      configuration.ledger = ledger
      configuration.outboxBytes = min(configuration.outboxBytes, budgets.mailBytes)
      configuration.keys = keys
      configuration.journal = journal
      return configuration
    }
  }
}
