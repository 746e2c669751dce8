import Wire

/// What keeps a node that seeks a cluster from having one, where that is for people to know.
package enum Waiting: Equatable, Sendable {
  /// Members of a cluster that has data were heard, the first of them there, and none of them knows a leader.
  case leader(ClusterID, PeerAddress)
  /// Members of a cluster that has data have fallen silent without proof that they are gone; one was at this address.
  case silentMembers(ClusterID, PeerAddress)
  /// The node has just started, and these addresses of `--join` have not responded yet.
  case silentAddresses([PeerAddress])
  /// A cluster is led, but its leader there doesn't let this node in.
  case admission(ClusterID, PeerAddress)
  /// A member that can't be verified was heard there.
  case key(PeerAddress)
  /// Names of `--join` have no addresses.
  case names([UnresolvedName])
  /// Too few of the addresses of `--join` and this node's own are heard; nothing comes from these, among others.
  case addresses(heard: Int, of: Int, silent: [PeerAddress])
  /// Too few nodes are heard for `--expect`.
  case nodes(heard: Int, of: Int)
  /// A node there hears a cluster that this one doesn't hear.
  case hearsay(PeerAddress)
  /// A node there comes first, and hasn't founded a cluster yet.
  case turn(PeerAddress)
  /// Nodes of these names saved snapshots of the previous cluster, and aren't heard.
  case keepers([String])
  /// This node's newest snapshot is damaged, and nobody has one that is as new.
  case damagedSnapshot
  /// This node is still reading a snapshot that may be the newest.
  case verifyingSnapshot
  /// Its data directory is not open yet.
  case openingDirectory
  /// The newest snapshot does not descend from an older one. These nodes have them; nil stands for this one.
  case otherData(newest: PeerAddress?, older: PeerAddress?)
  /// The cluster of the member there was restored from a snapshot that does not descend from this node's.
  case otherCluster(PeerAddress)
  /// A node there waits for one of these reasons.
  case snapshot(PeerAddress)
  /// The cluster of the member there uses synced writes, and this node has no data directory.
  case needsDirectory(PeerAddress)

  /// Whether `kvd recover` ends it.
  package var concernsData: Bool {
    switch self {
    case .keepers, .damagedSnapshot, .verifyingSnapshot, .otherData, .otherCluster, .snapshot, .silentMembers: true
    default: false
    }
  }

  /// Whether too few nodes are present for `--expect` or `--join`.
  var concernsMissingNodes: Bool {
    switch self {
    case .names, .addresses, .nodes: true
    default: false
    }
  }

  /// The same as `sentence`, followed by the entry of the runbook.
  package var advice: String { "\(sentence) See docs/runbook.md#a-node-waits-at-startup" }

  /// What is the matter, and what the operator can do about it.
  package var sentence: String {
    switch self {
    case .leader(let cluster, let address):
      """
      The cluster \(cluster.short) has data but no leader, according to its member at \(address). This node joins as \
      soon as a leader is elected, which requires a majority: restart the missing nodes. If they were replaced or are \
      permanently lost, run kvd recover on that member.
      """
    case .silentMembers(let cluster, let address):
      """
      The cluster \(cluster.short) has data, but its member at \(address) has stopped responding. Restore the \
      connection. If that cluster is permanently lost, run kvd recover here to start a new one.
      """
    case .silentAddresses(let silent):
      """
      No response from \(silent.map { "\($0)" }.joined(separator: ", ")) in --join. A cluster with data may be there, \
      so this node waits for up to 10 s before it creates one.
      """
    case .admission(let cluster, let address):
      """
      The cluster \(cluster.short) exists, but its leader at \(address) has not admitted this node: check that UDP \
      and TCP are allowed between the two nodes in both directions.
      """
    case .key(let address):
      """
      A node at \(address) is in a cluster with the same name but a different key: give this node the same \
      --cluster-key-file, or a different --cluster name.
      """
    case .names(let names):
      Waiting.words(names)
        + " If the name is new, DNS may have cached a negative response, often for 30 s; this node keeps retrying."
        + " If this persists, check the name, DNS and, in Kubernetes, the service's publishNotReadyAddresses."
    case .addresses(let heard, let count, let silent):
      """
      \(heard) of \(count) nodes found, counting those in --join and this one; more than half are required. No \
      response from \(silent.map { "\($0)" }.joined(separator: ", "))\(count - heard > silent.count ? ", …" : ""). \
      Start them, allow UDP traffic, or remove unused addresses from --join.
      """
    case .nodes(let heard, let count):
      "\(heard) of \(count) nodes found: start the others, or start this one with a lower --expect."
    case .hearsay(let address):
      "The node at \(address) waits for a cluster that this node can't reach: see its /readyz?verbose, and allow UDP "
        + "between this node and all others."
    case .turn(let address):
      "Waiting for the node at \(address) to found the cluster: see its /readyz?verbose."
    case .keepers(let names):
      """
      Newer data may be on \(names.sorted().joined(separator: ", ")): start each with its former --data-dir, or run \
      kvd recover to continue without it.
      """
    case .damagedSnapshot:
      """
      The journal, the newest snapshot or the file "state" in --data-dir is damaged or missing: start the nodes that \
      have another copy, or run kvd recover to continue with the newest intact snapshot.
      """
    case .needsDirectory(let address):
      "The cluster at \(address) uses synced writes, which need --data-dir on every node: restart this node with one."
    case .openingDirectory: "This node is opening its --data-dir. If that persists, check the disk."
    case .verifyingSnapshot:
      "This node is verifying its files. If its disk does not respond, run kvd recover to continue with older data."
    case .otherData(let newest, let older):
      """
      The newest data, on \(Waiting.node(newest)), has a different history than that on \(Waiting.node(older)), \
      and may lack its data. Compare them with kvd recover --dry-run, and run kvd recover --keep on the node whose \
      data you want. The other data is set aside.
      """
    case .otherCluster(let address):
      """
      The cluster at \(address) started with data that is older than this node's, or has a different \
      history. To use this node's data, stop that cluster's nodes. To join them and set it aside, run kvd recover here.
      """
    case .snapshot(let address):
      """
      The node at \(address) knows of newer data or of a conflict, and its /readyz?verbose has the details. If \
      that node is down, start it, or run kvd recover to continue without it.
      """
    }
  }

  private static func node(_ address: PeerAddress?) -> String { address.map { "\($0)" } ?? "this node" }

  private static func words(_ names: [UnresolvedName]) -> String {
    let known = names.first { $0.reason != nil } ?? names[0]
    let more = names.count > 1 ? ", nor do \(names.count - 1) other names in --join" : ""
    return "\(known.name) has no addresses\(more): \(known.reason ?? "the name server hasn't answered yet")."
  }
}

/// A name without an address.
package struct UnresolvedName: Equatable, Sendable {
  /// As the operator wrote it.
  package let name: String
  /// What the name server said; nil while nothing came back.
  package let reason: String?

  package init(name: String, reason: String?) {
    self.name = name
    self.reason = reason
  }
}
