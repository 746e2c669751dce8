import Basics
import Wire

/// What the groups of a log need it to keep. Appends ask for it, so it decodes no deliveries.
struct GroupRetention {
  /// The stored position of the first message that a group has not finished.
  private(set) var floor: UInt64 = .max
  /// Whether any group has the setting `trim`.
  private(set) var trims: Bool = false

  /// Nil if the log has no groups. Charges the budget for input, since appends are executed as they are parsed.
  init?(of log: KeyRef, _ settings: LogSettings, _ shard: inout Shard) {
    for name in GroupKeys(log: log, group: []).record(.directory, shard.store)?.value.split(separator: 0) ?? [] {
      shard.turn.inputBudget.charge(TurnBudget.operationCost)
      guard let record: RecordView = GroupKeys(log: log, group: Array(name)).record(.state, shard.store) else {
        continue
      }
      let state: ConsumerGroup.State = record.value.loadUnaligned(as: ConsumerGroup.State.self)
      let firstID: UInt64 = DeliveryTable.firstID(
        in: UnsafeRawBufferPointer(rebasing: record.value[MemoryLayout<ConsumerGroup.State>.size...]))
      floor = min(floor, settings.base + min(max(state.next, settings.first - settings.base), firstID))
      if state.trim != 0 { trims = true }
    }
    if floor == .max { return nil }
  }
}
