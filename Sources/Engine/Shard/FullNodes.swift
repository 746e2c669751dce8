import Basics
import Topology
import Wire

/// The nodes whose memory is full, as reported by this core's store, by replicas, or by other cores.
package struct FullNodes {
  /// When each cluster member was last reported full (monotonic milliseconds).
  private(set) var heard: [NodeID: UInt64] = [:]

  /// How long a node counts as full after a report, and how long repeated warnings are suppressed, in milliseconds. A
  /// node at its limit intermittently has free memory.
  static var lasting: UInt64 { 5_000 }
  static var quiet: UInt64 { 60_000 }

  /// The advice for operators.
  package static var help: String { "Delete keys, or raise --memory." }

  /// Records that a node is full. Returns whether to notify the other cores and whether to warn the operator.
  mutating func note(_ node: NodeID, now: UInt64) -> (isDue: Bool, isNews: Bool) {
    let last = heard[node]
    if let last, now < last + FullNodes.lasting / 5 { return (false, false) }
    heard = heard.filter { now < $0.value + FullNodes.quiet }
    heard[node] = now
    return (true, last.map { now >= $0 + FullNodes.quiet } ?? true)
  }

  /// The nodes that are currently full.
  func current(now: UInt64) -> [NodeID] {
    heard.filter { now < $0.value + FullNodes.lasting }.map(\.key).sorted { "\($0)" < "\($1)" }
  }
}

extension ClusterView {
  /// The members that have eviction disabled, if all members report the setting. If there are any, no node evicts,
  /// because nodes hold copies of each other's data.
  package var withoutEviction: [Member] {
    guard let topology, topology.permits(.memberDetails) else { return [] }
    return topology.members.compactMap { $0 }.filter { !$0.evicts && !$0.version.isEmpty }
  }
}

// An operator needs to know which node caused a write to be refused, and may ask any core.
extension Shard {
  /// Notes that a node's memory is full, and notifies the other cores. Core 0 logs it.
  mutating func noteFull(_ node: NodeID, isMail: Bool = false) {
    let (isDue, isNews) = fullNodes.note(node, now: monotonicMilliseconds)
    guard isDue else { return }
    if !isMail { for core in 0..<coreCount where core != index { outboxes[core].post(.full, node) } }
    guard isNews, index == 0 else { return }
    let name = label(of: node)
    log(.warning, "memory is full, writes are refused", type: "MEMORY") {
      $0.add("node", name)
      $0.add("help", FullNodes.help)
    }
  }

  /// The names of the nodes that are full, separated by commas.
  var fullNodeNames: String {
    var names: [String] = []
    for node in fullNodes.current(now: monotonicMilliseconds) { names.append(label(of: node)) }
    return names.joined(separator: ", ")
  }
}
