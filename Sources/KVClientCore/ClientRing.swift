internal import Wire

/// What a client knows of its cluster: who the nodes are, what they own, and which connection leads to each.
struct ClientRing: Sendable {
  /// What a node has told last.
  private(set) var page = RingPage(cluster: .none, version: 0)
  /// By place in the page's nodes: the place of the open connection to it, nil for none; and when it is worth a look
  /// again whether there can be one.
  private(set) var links: [Int?] = []
  var notBefore: [UInt64] = []
  /// The members whose last probe found them cut off.
  private(set) var cutOff: [NodeID] = []

  /// Takes a newer page of the same cluster, or one of another cluster. Returns whether it was taken.
  mutating func take(_ newer: RingPage) -> Bool {
    guard !newer.owners.isEmpty, newer.cluster != page.cluster || newer.version > page.version else { return false }
    page = newer
    cutOff.removeAll { node in !newer.nodes.contains { $0.id == node } }
    links = [Int?](repeating: nil, count: page.nodes.count)
    notBefore = [UInt64](repeating: 0, count: page.nodes.count)
    return true
  }

  /// The place of a partition's owner in the page's nodes; nil if there is none, or nobody has said who.
  func owner(of partition: PartitionID) -> Int? {
    guard !page.owners.isEmpty else { return nil }
    let owner = page.owners[Int(partition.rawValue)]
    return owner == RingPage.nobody ? nil : Int(owner)
  }

  /// Whether a node owns a partition. Any node may, as long as none has sent a ring.
  func mayOwn(_ node: NodeID, _ partition: PartitionID) -> Bool {
    page.owners.isEmpty || owner(of: partition).map { page.nodes[$0].id } == node
  }

  /// Any partition of a node; nil if it owns none.
  func partition(ownedBy node: NodeID) -> Int? {
    page.nodes.firstIndex { $0.id == node }.flatMap { page.owners.firstIndex(of: UInt16($0)) }
  }

  /// Whether the node is a member that is not known to be down.
  func isPresent(_ node: NodeID) -> Bool { page.nodes.contains { $0.id == node && $0.isPresent } }

  /// Records the result of a probe, which outlives the connection.
  mutating func note(_ node: NodeID, isCutOff: Bool) {
    cutOff.removeAll { $0 == node }
    if isCutOff, has(node) { cutOff.append(node) }
  }

  /// Whether it has this node.
  func has(_ node: NodeID) -> Bool { page.nodes.contains { $0.id == node } }

  /// Notes which connections lead to which nodes.
  mutating func connect(_ open: [(node: NodeID, place: Int)]) {
    for place in page.nodes.indices {
      links[place] = open.first { $0.node == page.nodes[place].id }?.place
      notBefore[place] = 0
    }
  }
}

/// Where a node may be, and how it has answered there.
struct ClientPlace: Sendable {
  /// `host:port`, or a URL.
  let address: String
  /// Whether the caller has named it: it is never forgotten.
  let isGiven: Bool
  /// Whether it is given and is no member's own address, so that each connection may lead to another node.
  var mayBeBalancer: Bool = false
  /// Who answered there last, or is there by the ring; `.none` if nobody knows.
  var node = NodeID.none
  /// Attempts since the last one that a node answered, and all attempts.
  var failures = 0
  var attempts = 0
  /// When it may be tried again: if no node answers, and if others do.
  var notBefore: UInt64 = 0
  var notBeforeOthers: UInt64 = 0
  /// Whether there is a connection to it, or will be.
  var isUsed = false
}

/// What a client has written last, by partition: whoever reads there must know it.
struct ClientWrites: Sendable {
  private struct Write {
    var epoch = Epoch(0)
    var offset = Offset(0)
    /// Who has answered it.
    var node = NodeID.none
  }
  /// Empty until the first write.
  private var last: [Write] = []
  private var cluster = UniqueID.none
  /// The writes to the cluster that the client left last. A node that has restarted alone is a cluster of its own for a
  /// while, so the client may well return.
  private var previous: (cluster: UniqueID, last: [Write]) = (.none, [])

  /// Sets the writes to the present cluster aside, and takes up those to another one.
  ///
  /// - Parameter isStillConnected: whether connections to the present cluster may remain; its writes then still count.
  mutating func move(to new: UniqueID, isStillConnected: Bool) {
    guard new != cluster else { return }
    let resumed = previous.cluster == new ? previous.last : []
    if cluster != .none, !last.isEmpty { previous = (cluster, last) }
    // Writes to a node without a cluster have founded the one that it is in now.
    if last.isEmpty || (cluster != .none && !isStillConnected) { last = resumed }
    cluster = new
  }

  /// Notes a write that a node has answered.
  mutating func note(_ revision: Revision, by node: NodeID) {
    if last.isEmpty { last = [Write](repeating: Write(), count: partitionCount) }
    let place = Int(revision.partition.rawValue)
    guard (last[place].epoch, last[place].offset) <= (revision.epoch, revision.offset) else { return }
    last[place] = Write(epoch: revision.epoch, offset: revision.offset, node: node)
  }

  /// The revision that a node must have before it is asked for a key of this partition; nil if it is the owner and has
  /// answered the last write itself. Any other node may have no copy, and pass the read on to one that is behind.
  func minimum(_ partition: PartitionID, at node: NodeID, in ring: borrowing ClientRing) -> Revision? {
    guard !last.isEmpty else { return nil }
    let write = last[Int(partition.rawValue)]
    guard write.node != .none, write.node != node || !ring.mayOwn(node, partition) else { return nil }
    return Revision(partition: partition, epoch: write.epoch, offset: write.offset)
  }
}

/// The modes of maps whose keys aren't where the others are, as answers have shown them.
struct ClientMaps: Sendable {
  /// Maps at most; beyond, all are learnt anew.
  private static var maximumCount: Int { 256 }
  private var marks: [[UInt8]: UInt8] = [:]

  /// Where an operation's key is, as far as that is known.
  func partition(of operation: borrowing ClientOperation) -> PartitionID {
    guard !marks.isEmpty, operation.hasKey, let mark = marks[operation.map] else { return operation.partition }
    return operation.partition(marked: mark)
  }

  /// Whether the keys of an operation's map are known to be elsewhere than those of others.
  func hasMode(_ operation: borrowing ClientOperation) -> Bool { !marks.isEmpty && marks[operation.map] != nil }

  /// Whether a map's values are on one node each, and may be gone at any time.
  func isCache(_ operation: borrowing ClientOperation) -> Bool {
    !marks.isEmpty && marks[operation.map] == RecordLayout.cacheMark
  }

  /// Learns from an answer where a key is.
  mutating func learn(_ revision: Revision, of operation: borrowing ClientOperation) {
    guard operation.hasKey, revision.partition != partition(of: operation) else { return }
    if marks.count >= Self.maximumCount { marks = [:] }
    let map = operation.map
    marks[map] = nil
    guard revision.partition != operation.partition, !map.isEmpty else { return }
    for mark in [RecordLayout.atomicMark, RecordLayout.cacheMark]
    where operation.partition(marked: mark) == revision.partition { marks[map] = mark }
  }
}
