import Basics
import ServerWire
import Topology
import Wire

/// The leader's memory of what nodes want: per partition the last word of each. What is of an earlier epoch means
/// nothing. It has at most one request per partition and member.
struct PartitionRequestBook: Sendable {
  struct Entry: Sendable {
    let slot: MemberSlot
    let epoch: Epoch
    let change: PartitionChange
  }

  /// By partition.
  private var entries = [[Entry]](repeating: [], count: partitionCount)
  /// Since when a partition is known to be fenced in this epoch.
  private var fenced = [(epoch: Epoch, since: UInt64)](repeating: (Epoch(0), 0), count: partitionCount)
  /// Forgets the requests of former members, whose slots may be reused.
  mutating func keep(_ members: [Member?]) {
    for index in entries.indices {
      entries[index].removeAll { $0.slot >= members.count || members[Int($0.slot)] == nil }
    }
  }

  mutating func note(_ requests: [PartitionRequest], of slot: MemberSlot) {
    for request in requests {
      let index = Int(request.partition.rawValue)
      entries[index].removeAll { $0.slot == slot || $0.epoch < request.epoch }
      entries[index].append(Entry(slot: slot, epoch: request.epoch, change: request.change))
    }
  }

  /// What this member wants for the partition in this epoch.
  func change(_ partition: Int, _ epoch: Epoch, of slot: MemberSlot) -> PartitionChange? {
    entries[partition].first { $0.slot == slot && $0.epoch == epoch }?.change
  }

  /// The promises of this epoch, with where the logs end.
  func promises(_ partition: Int, _ epoch: Epoch) -> [Promise] {
    entries[partition].compactMap {
      guard $0.epoch == epoch, case .promise(let end) = $0.change else { return nil }
      return Promise(slot: $0.slot, end: end)
    }
  }

  /// Since when this leader knows that the partition is fenced in this epoch.
  mutating func fencedSince(_ partition: Int, _ epoch: Epoch, now: UInt64) -> UInt64 {
    if fenced[partition].epoch != epoch { fenced[partition] = (epoch, now) }
    return fenced[partition].since
  }
}
