import Wire

/// When and how a snapshot was taken. Times are milliseconds since 1970.
package struct SnapshotOrigin: Equatable, Sendable {
  /// When the snapshot began by the cluster's clock, which the expiries of its records refer to.
  package var time: UInt64
  /// The same moment by the machine's clock.
  package var machineTime: UInt64
  /// It was taken from the copies that were left, and may lack partitions or recent writes.
  package var isPartial = false
  /// It may have the results of writes with an idempotency key.
  package var hasResults = false
  /// Of a final snapshot: the part that the cursors of all its logs have in common, or 0 if there is none.
  package var logLife: UInt32 = 0

  package init(time: UInt64, machineTime: UInt64? = nil, isPartial: Bool = false, hasResults: Bool = false) {
    self.time = time
    self.machineTime = machineTime ?? time
    self.isPartial = isPartial
    self.hasResults = hasResults
  }

  /// The second word of the origin block.
  var flags: UInt64 {
    get { (isPartial ? 1 : 0) | (hasResults ? 2 : 0) | UInt64(logLife) << 32 }
    set { (isPartial, hasResults, logLife) = (newValue & 1 != 0, newValue & 2 != 0, UInt32(newValue >> 32)) }
  }

  /// Whether format 1 can express it. That format is written where it can, since release 0.2.0 reads no other.
  var fitsFirstFormat: Bool { time == machineTime && flags == 0 }

  /// What the clock of the snapshot's cluster would show when a machine's clock shows `now`. It never runs backwards.
  package func clusterTime(atMachineTime now: UInt64) -> UInt64 {
    let (sum, overflow) = time.addingReportingOverflow(now - min(now, machineTime))
    return overflow ? .max : sum
  }
}
