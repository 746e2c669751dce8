/// Who owns what: what a result of `readRing` is. Little-endian, but for addresses.
///
/// ```
///  0  u64  version: raised by every change
///  8  u16  how many nodes follow
/// 10  u16  how many owners follow them: one for each partition, or none if there is nothing newer than what is known
/// 12  u32  0
/// 16  16   the cluster
/// 32       the nodes, each padded to a multiple of 8:
///           0  16   id
///          16  16   address of its `--peer` port, as an IPv6 address; zeros if the cluster doesn't know it
///          32  u16  port
///          34  u8   state: 1 joining, 2 active, 3 down, 4 leaving
///          35  u8   bytes of its name, which follows
///          owners: u16 each, a place in the list of nodes; 0xFFFF for a partition that has none now
///          if any node advertises an address: for each node u8 length and `host:port`; older clients ignore these
/// ```
package struct RingPage: Equatable, Sendable {
  /// A member of the cluster.
  package struct Node: Equatable, Sendable {
    /// Who it is: what it calls itself in WELCOME.
    package var id: UniqueID
    /// Where it takes frames; `.none` if the cluster doesn't know it.
    package var address: PeerAddress
    /// The state's number, as above.
    package var state: UInt8
    /// At most 255 bytes.
    package var name: [UInt8]
    /// The `host:port` that it advertises to clients, at most 255 bytes; empty for none.
    package var advertised: String

    package init(id: UniqueID, address: PeerAddress, state: UInt8 = 2, name: [UInt8], advertised: String = "") {
      (self.id, self.address, self.state, self.name, self.advertised) = (id, address, state, name, advertised)
    }

    /// Where a client may reach it, in order of preference.
    package var clientAddresses: [String] {
      (advertised.isEmpty ? [] : [advertised]) + (address == .none ? [] : ["\(address)"])
    }

    /// Whether it serves clients, as far as the cluster knows.
    package var isPresent: Bool { state != 3 }
  }

  /// Which cluster.
  package var cluster: UniqueID
  /// Raised by every change of it.
  package var version: UInt64
  /// The cluster's members.
  package var nodes: [Node] = []
  /// By partition, the place of its owner in `nodes`; `nobody` while it has none. Empty if there is nothing new.
  package var owners: [UInt16] = []

  /// Stands for no owner.
  package static var nobody: UInt16 { 0xFFFF }
  private static var headCount: Int { 32 }
  private static var nodeCount: Int { 36 }

  package init(cluster: UniqueID, version: UInt64) { (self.cluster, self.version) = (cluster, version) }

  /// Reads what `bytes` has written; nil if it isn't that.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= Self.headCount, let base = bytes.baseAddress else { return nil }
    func short(_ at: Int) -> UInt16 { UInt16(littleEndian: base.loadUnaligned(fromByteOffset: at, as: UInt16.self)) }
    version = UInt64(littleEndian: base.loadUnaligned(as: UInt64.self))
    cluster = UniqueID(base + 16)
    let (nodeCount, ownerCount) = (Int(short(8)), Int(short(10)))
    guard ownerCount == 0 || ownerCount == partitionCount else { return nil }
    var at = Self.headCount
    for _ in 0..<nodeCount {
      guard at + Self.nodeCount <= bytes.count else { return nil }
      let end = at + Self.nodeCount + Int(bytes[at + 35])
      guard end <= bytes.count else { return nil }
      let address = UniqueID(base + at + 16)
      nodes.append(
        Node(
          id: UniqueID(base + at), address: PeerAddress(high: address.high, low: address.low, port: short(at + 32)),
          state: bytes[at + 34], name: [UInt8](bytes[at + Self.nodeCount..<end])))
      at = FrameLayout.padded(end)
    }
    guard at + 2 * ownerCount <= bytes.count else { return nil }
    owners = (0..<ownerCount).map { short(at + 2 * $0) }
    guard owners.allSatisfy({ $0 == Self.nobody || $0 < nodeCount }) else { return nil }
    at += 2 * ownerCount
    for index in nodes.indices where at < bytes.count {
      let end = at + 1 + Int(bytes[at])
      guard end <= bytes.count else { return nil }
      nodes[index].advertised = String(decoding: bytes[at + 1..<end], as: UTF8.self)
      at = end
    }
  }

  /// As it is sent.
  package var bytes: [UInt8] {
    var bytes: [UInt8] = []
    func add(_ number: some FixedWidthInteger) { withUnsafeBytes(of: number.littleEndian) { bytes += $0 } }
    add(version)
    add(UInt16(nodes.count))
    add(UInt16(owners.count))
    add(UInt32(0))
    for number in [cluster.high, cluster.low] { add(number.byteSwapped) }
    for node in nodes {
      for number in [node.id.high, node.id.low, node.address.high, node.address.low] { add(number.byteSwapped) }
      add(node.address.port)
      add(node.state)
      add(UInt8(node.name.count))
      bytes += node.name
      bytes += [UInt8](repeating: 0, count: FrameLayout.padded(bytes.count) - bytes.count)
    }
    for owner in owners { add(owner) }
    guard nodes.contains(where: { !$0.advertised.isEmpty }) else { return bytes }
    for node in nodes { bytes += [UInt8(node.advertised.utf8.count)] + node.advertised.utf8 }
    return bytes
  }
}
