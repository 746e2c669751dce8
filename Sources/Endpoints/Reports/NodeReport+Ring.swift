import Basics
import Engine
import Topology
import Wire

extension NodeReport {
  /// The body of `/v1/ring`: the placement of one key, or of all partitions if `key` is nil.
  func ringText(_ key: KeyRef?) throws(Problem) -> [UInt8] {
    guard let topology = view?.topology, view?.isForming == false else {
      guard view == nil else { throw .seeking }
      return loneRingText(key)
    }
    func label(_ slot: MemberSlot) -> String { topology.members[Int(slot)].map(\.label) ?? "?" }
    var json = JSONWriter()
    if let key {
      let entry = topology.partitions[Int(key.partition.rawValue)]
      let owner = entry.owner.flatMap { topology.members[Int($0)] }
      json.object {
        $0.add("partition", key.partition.rawValue)
        $0.add("owner", owner.map(\.label))
        $0.array("replicas") { for slot in entry.replicas { $0.add(nil, label(slot)) } }
        $0.array("synced") { for slot in entry.synced { $0.add(nil, label(slot)) } }
        $0.add("epoch", entry.epoch.rawValue)
        $0.add("state", topology.word(for: entry))
        $0.add("http", owner.map(\.clientHTTP))
      }
    } else {
      json.object {
        $0.add("epoch", topology.version)
        $0.array("nodes") {
          for case let member? in topology.members {
            $0.object {
              $0.add("name", member.label)
              $0.add("id", "\(member.id)")
              appendClientAddresses(of: member, unknown: "none", to: &$0)
              // A node that has never had peers doesn't know its own peer address.
              $0.add("peer", member.peer == .none ? nil : "\(member.peer)")
            }
          }
        }
        $0.array("partitions") {
          for entry in topology.partitions {
            $0.object {
              $0.add("owner", entry.owner.map(label))
              $0.array("replicas") { for slot in entry.replicas { $0.add(nil, label(slot)) } }
              $0.array("synced") { for slot in entry.synced { $0.add(nil, label(slot)) } }
              $0.add("epoch", entry.epoch.rawValue)
              $0.add("state", topology.word(for: entry))
            }
          }
        }
      }
    }
    return json.finish()
  }

  /// The body for a core without a control plane, which owns every partition.
  private func loneRingText(_ key: KeyRef?) -> [UInt8] {
    var json = JSONWriter()
    json.object {
      if let key { $0.add("partition", key.partition.rawValue) }
      $0.add("owner", nodeName)
      $0.array("replicas") { $0.add(nil, nodeName) }
      $0.add("epoch", 1)
    }
    return json.finish()
  }
}

extension Topology {
  /// The state of a partition, as spelled in `/v1/ring`.
  fileprivate func word(for entry: PartitionEntry) -> String {
    entry.isActive ? "active" : isStalled(entry) ? "stalled" : "fenced"
  }
}
