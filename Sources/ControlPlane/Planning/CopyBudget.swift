import Topology
import Wire

/// Limits the number of copies after the loss of one of three zones to what the other two have memory for.
///
/// Restoring all copies there takes 50 % more memory. If that filled the nodes, they would refuse writes or evict keys
/// until the zone is back, although the remaining copies are enough to serve.
struct CopyBudget {
  private let topology: Topology
  /// The size of one copy of all data.
  private let dataMebibytes: Int
  private let active: [Member]

  init(_ topology: Topology, dataMebibytes: Int) {
    self.topology = topology
    self.dataMebibytes = dataMebibytes
    active = topology.members.compactMap { $0 }.filter { $0.state == .active }
  }

  /// The number of copies to place instead of the configured one; nil if there is no need to limit it.
  ///
  /// It never removes a copy: it applies only while all partitions lack one, as they do after the loss of a zone.
  var limit: UInt8? {
    let zones = Set(active.map(\.zone))
    guard dataMebibytes > 0, zones.count == 2, !zones.contains("") else { return nil }
    let wanted = min(Int(topology.copies), active.count)
    let isActive = topology.members.map { $0?.state == .active }
    var held = [Int](repeating: 0, count: isActive.count)
    var fewest = wanted
    for entry in topology.partitions {
      let present = entry.replicas.filter { isActive[Int($0)] }
      guard present.count < wanted else { return nil }
      fewest = min(fewest, present.count)
      for slot in present { held[Int(slot)] += 1 }
    }
    let minimum = max(fewest, Int(topology.copies) / 2 + 1)
    var copies = wanted
    while copies > minimum, !active.allSatisfy({ fits(copies, on: $0, held: held[Int(topology.slot(of: $0.id)!)]) }) {
      copies -= 1
    }
    return copies < wanted ? UInt8(copies) : nil
  }

  /// Whether a member's share of so many copies is no more than it holds now, or at most three quarters of its memory.
  private func fits(_ copies: Int, on member: Member, held: Int) -> Bool {
    // A new member only adds capacity.
    guard held > 0, member.memory > 0 else { return true }
    func share(of copies: Int, among members: [Member]) -> Int {
      partitionCount * copies * Int(member.weight) / max(1, members.reduce(0) { $0 + Int($1.weight) })
    }
    // Each zone gets at least half of the copies, rounded down.
    let even = max(
      share(of: copies, among: active), share(of: copies / 2, among: active.filter { $0.zone == member.zone }))
    let partitions = min(even, partitionCount)
    return partitions <= held || 4 * partitions * dataMebibytes <= 3 * partitionCount * Int(member.memory)
  }
}
