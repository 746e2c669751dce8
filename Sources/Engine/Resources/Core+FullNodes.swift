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

// Which node is full is what an operator needs to know of a write that was refused; any core may be asked.
extension Core {
  /// Looks which nodes can't take what is written.
  mutating func noteFullNodes() {
    // To be full is what a node is that evicts.
    guard !store.isEvicting else { return }
    if store.isShort { noteFull(ownID) }
    for peer in replication.peers { if let peer, peer.pointee.isShort { noteFull(peer.pointee.node) } }
  }

  /// Notes that a node's memory is full, and tells the other cores; the first one logs it.
  mutating func noteFull(_ node: NodeID, isMail: Bool = false) {
    let (isDue, isNews) = resources.fullNodes.note(node, now: monotonicMilliseconds)
    guard isDue else { return }
    if !isMail { for core in 0..<coreCount where core != index { outboxes[core].post(.full, node) } }
    guard isNews, index == 0 else { return }
    var line: [UInt8] = []
    appendJSON("\"message\":\"memory is full, writes are refused\",\"type\":\"MEMORY\",\"node\":", to: &line)
    appendJSONString(name(ofFull: node), to: &line)
    appendJSON(",\"help\":", to: &line)
    appendJSONString(FullNodes.help, to: &line)
    let text = turn.logScratch.copy(line)
    effects.append(.log(.warning, text.baseAddress!, count: text.count))
  }

  /// The names of the nodes that are full, with commas between them; "" if there are none.
  func fullNodeNames() -> String {
    var names: [String] = []
    for node in resources.fullNodes.current(now: monotonicMilliseconds) { names.append(name(ofFull: node)) }
    return names.joined(separator: ", ")
  }

  private func name(ofFull node: NodeID) -> String {
    node == ownID ? configuration.name : cluster.view?.topology?.member(node).map(\.label) ?? node.short
  }

  /// Puts the names of full nodes behind the sentence of a refusal.
  mutating func nameFullNodes(behind sentence: inout UnsafeRawBufferPointer) {
    let names = fullNodeNames()
    guard !names.isEmpty else { return }
    sentence = turn.scratch.copy(Array(sentence.prefix(300)) + Array(" Full: \(names).".utf8.prefix(150)))
  }
}
