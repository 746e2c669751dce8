import Basics
import ServerWire
import Topology
import Wire

/// A member's `LocalFaults` as the leader receives them.
struct FaultReport: Equatable, Sendable {
  var hasStalledCore = false
  /// The members to which links are suspected, and those to which they have failed.
  var suspected: [MemberSlot] = []
  var failed: [MemberSlot] = []

  var isEmpty: Bool { !hasStalledCore && linkCount == 0 }
  var linkCount: Int { suspected.count + failed.count }

  /// Flags u8 (1: a core is stalled), then a count u16 and slots u16: first of failed links, then of suspected ones.
  func encoded() -> [UInt8] {
    var writer = BeaconWriter()
    writer.u8(hasStalledCore ? 1 : 0)
    var room = ClusterLimits.reportedLinks
    for slots in [failed, suspected] {
      let count = min(slots.count, room)
      room -= count
      writer.u16(UInt16(count))
      for slot in slots.prefix(count) { writer.u16(slot) }
    }
    return writer.bytes
  }
}

extension FaultReport {
  init(_ faults: LocalFaults, in topology: Topology) {
    hasStalledCore = !faults.stalledCores.isEmpty
    for link in faults.links {
      guard let slot = topology.slot(of: link.node) else { continue }
      if link.isFailed { failed.append(slot) } else { suspected.append(slot) }
    }
  }

  init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      var report = FaultReport(hasStalledCore: try reader.u8() & 1 == 1)
      for _ in 0..<(try reader.u16()) { report.failed.append(try reader.u16()) }
      for _ in 0..<(try reader.u16()) { report.suspected.append(try reader.u16()) }
      return report
    }
  }
}
