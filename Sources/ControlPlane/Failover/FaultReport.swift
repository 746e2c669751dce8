import Basics
import ServerWire
import Topology
import Wire

/// A member's `LocalFaults` as the leader receives them.
struct FaultReport: Equatable, Sendable {
  var hasStalledCore = false
  /// The members to which links are suspected, those to which they carry nothing, and those to which they are too slow
  /// or lossy.
  var suspected: [MemberSlot] = []
  var failed: [MemberSlot] = []
  var slow: [MemberSlot] = []
  /// See `LocalFaults.Traffic`. The rates are in KiB per second.
  var behind: [MemberSlot] = []
  var delayed: [MemberSlot] = []
  var isSaturated = false
  var totalRate: UInt32 = 0
  var timelyRate: UInt32 = 0
  var delayedRate: UInt32 = 0

  /// Whether it has nothing for a `FaultGraph`.
  var isEmpty: Bool { !hasStalledCore && linkCount == 0 && behind.isEmpty && !isSaturated }
  var linkCount: Int { suspected.count + failed.count + slow.count }

  /// See the article on beacons.
  func encoded() -> [UInt8] {
    var writer = BeaconWriter()
    writer.u8((hasStalledCore ? 1 : 0) | (isSaturated ? 2 : 0))
    for rate in [totalRate, timelyRate, delayedRate] { writer.u32(rate) }
    var room = ClusterLimits.reportedLinks
    for slots in [failed, slow, suspected, behind, delayed] {
      let count = min(slots.count, room)
      room -= count
      writer.u16(UInt16(count))
      for slot in slots.prefix(count) { writer.u16(slot) }
    }
    return writer.bytes
  }
}

extension FaultReport {
  init(_ faults: LocalFaults, _ traffic: LocalFaults.Traffic, in topology: Topology) {
    func slots(_ isIncluded: (LocalFaults.Link) -> Bool) -> [MemberSlot] {
      faults.links.filter(isIncluded).compactMap { topology.slot(of: $0.node) }
    }
    hasStalledCore = !faults.stalledCores.isEmpty
    (suspected, failed, slow) = (slots { !$0.isFailed }, slots(\.isDead), slots(\.isSlow))
    behind = traffic.behind.compactMap(topology.slot(of:))
    // Under overload all links are delayed, and a few suffice to tell a lossy member from the others.
    delayed = traffic.delayed.prefix(4).compactMap(topology.slot(of:))
    isSaturated = traffic.isSaturated
    totalRate = UInt32(clamping: traffic.totalRate >> 10)
    timelyRate = UInt32(clamping: traffic.timelyRate >> 10)
    delayedRate = UInt32(clamping: traffic.delayedRate >> 10)
  }

  init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      let flags = try reader.u8()
      var report = FaultReport(hasStalledCore: flags & 1 != 0, isSaturated: flags & 2 != 0)
      (report.totalRate, report.timelyRate, report.delayedRate) = try (reader.u32(), reader.u32(), reader.u32())
      for list in [\FaultReport.failed, \.slow, \.suspected, \.behind, \.delayed] {
        for _ in 0..<(try reader.u16()) { report[keyPath: list].append(try reader.u16()) }
      }
      return report
    }
  }
}
