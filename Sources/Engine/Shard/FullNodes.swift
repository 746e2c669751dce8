import Wire

/// The nodes whose memory is full, as this core heard from its own store, from copies elsewhere, or from other cores.
struct FullNodes {
  /// When each was heard to be (monotonic milliseconds); only members of the cluster.
  private(set) var heard: [NodeID: UInt64] = [:]

  /// For how long a node counts as full that was, and for how long it isn't told again, in milliseconds. A node at its
  /// limit has some room every now and then.
  static var lasting: UInt64 { 5_000 }
  static var quiet: UInt64 { 60_000 }

  static var help: String { "Delete keys, or raise its --memory." }

  /// Notes that a node is full. Whether others should hear of it, and whether that is news to an operator.
  mutating func note(_ node: NodeID, now: UInt64) -> (isDue: Bool, isNews: Bool) {
    let last = heard[node]
    if let last, now < last + FullNodes.lasting / 5 { return (false, false) }
    heard = heard.filter { now < $0.value + FullNodes.quiet }
    heard[node] = now
    return (true, last.map { now >= $0 + FullNodes.quiet } ?? true)
  }

  /// Those that are full now.
  func current(now: UInt64) -> [NodeID] {
    heard.filter { now < $0.value + FullNodes.lasting }.map(\.key).sorted { "\($0)" < "\($1)" }
  }
}

extension ClusterView {
  /// Members that aren't to evict, if that is known of all: then nobody does, since all have copies of the others'
  /// data.
  var withoutEviction: [Member] {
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
