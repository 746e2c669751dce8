import Engine
import Reactor
import Wire

/// The datagram sockets of a node, and where its beacons go.
///
/// A node sends all its datagrams from the `--peer` address and port, so that what others see as the source is where
/// they reach it. Beacons go to one port that all nodes of a network know, where nodes on one machine listen together
/// (SO_REUSEADDR): broadcast and multicast datagrams reach all of them. The sockets there only ever hear.
///
/// A node on one address hears and speaks on that address's network alone; one on 127.0.0.1, on this machine alone.
struct ClusterSockets {
  /// What the loop calls the socket of the `--peer` port, and those of the beacon port.
  static var peerTag: UInt16 { 0 }
  static var beaconTag: UInt16 { 1 }
  /// Nanoseconds between two looks at the interfaces of the machine.
  private static var patience: UInt64 { 5_000_000_000 }

  private let discovery: DiscoveryOptions
  private let peer: DatagramSocketID
  /// Where others reach this node, with the port that the kernel may have chosen.
  let address: SocketAddress
  /// The sockets that hear multicast: each is to join the group on new interfaces.
  private var listeners: [DatagramSocketID] = []
  private var interfaces: [NetworkInterface] = []
  private(set) var targets: [BeaconTarget] = []
  private var nextLook: UInt64 = 0

  /// Gives the sockets to the loop. Beacons that can't be heard are a notice: `--join` may do without them.
  init(
    _ socket: consuming DatagramSocket, _ discovery: DiscoveryOptions, _ loop: inout Loop, notice: (String) -> Void
  ) throws(ReactorError) {
    self.discovery = discovery
    address = socket.address
    peer = try loop.add(socket, tag: ClusterSockets.peerTag)
    look(now: 0)
    for place in listeningAddresses {
      do throws(ReactorError) {
        var options = DatagramSocket.Options()
        options.isShared = true
        let listener = try DatagramSocket.bind(to: place, options, patience: 0)
        listeners.append(try loop.add(listener, tag: ClusterSockets.beaconTag))
      } catch {
        notice("can't receive beacons: \(error.sentence)")
      }
    }
    join(&loop)
  }

  /// Where to listen for beacons: everywhere, or at the addresses that only the peer address's network sends to.
  private var listeningAddresses: [SocketAddress] {
    guard discovery.usesBroadcast || discovery.usesMulticast else { return [] }
    let (isV6, port) = (address.v4 == nil, discovery.port)
    if address.isUnspecified {
      // Bound to its groups, a socket hears neither broadcasts nor the groups that other processes have joined.
      guard discovery.usesBroadcast else { return isV6 ? [discovery.group, discovery.group6] : [discovery.group] }
      // An IPv6 socket hears IPv4, too.
      return [isV6 ? SocketAddress(high: 0, low: 0, port: port) : SocketAddress(v4: 0, port: port)]
    }
    var addresses = discovery.usesBroadcast ? interfaces.compactMap(\.broadcast) : []
    if discovery.usesMulticast, interfaces.contains(where: \.canMulticast) {
      addresses.append(isV6 ? discovery.group6 : discovery.group)
    }
    for index in addresses.indices { addresses[index].port = port }
    return addresses
  }

  /// Looks at the machine's interfaces, which come and go, when it is time to.
  mutating func refresh(_ loop: inout Loop, now: UInt64) {
    guard now >= nextLook, look(now: now) else { return }
    join(&loop)
  }

  /// Whether anything changed.
  @discardableResult
  private mutating func look(now: UInt64) -> Bool {
    nextLook = now + ClusterSockets.patience
    var found = (try? NetworkInterface.current()) ?? []
    if address.v4 != nil { found.removeAll { $0.address.v4 == nil } }
    if !address.isUnspecified { found.removeAll { $0.address.number != address.number } }
    guard found != interfaces else { return false }
    interfaces = found
    let groups = [discovery.group, discovery.group6]
    targets = BeaconTarget.all(on: found, group: groups[0], group6: groups[1], port: discovery.port)
      .filter { [discovery] in groups.contains($0.address) ? discovery.usesMulticast : discovery.usesBroadcast }
    return true
  }

  private func join(_ loop: inout Loop) {
    for listener in listeners where discovery.usesMulticast {
      loop.join(discovery.group, on: interfaces.filter { $0.address.v4 != nil }, listener)
      loop.join(discovery.group6, on: interfaces.filter { $0.address.v4 == nil }, listener)
    }
  }

  /// Sends to everybody on the networks.
  func broadcast(_ bytes: [UInt8], _ loop: inout Loop) {
    bytes.withUnsafeBytes {
      for target in targets {
        loop.sendDatagram(peer, to: target.address, $0.baseAddress!, $0.count, interface: target.interface)
      }
    }
  }

  /// Sends to one address.
  func send(_ bytes: [UInt8], to address: SocketAddress, _ loop: inout Loop) {
    bytes.withUnsafeBytes { _ = loop.sendDatagram(peer, to: address, $0.baseAddress!, $0.count) }
  }
}

extension SocketAddress {
  /// A node's address as the kernel wants it.
  init(_ address: PeerAddress) { self.init(high: address.high, low: address.low, port: address.port) }
}

extension Loop {
  /// The address of a connection's client; `.none` if it is already gone. A system call.
  @inline(never)
  func clientAddress(_ socket: SocketID) -> PeerAddress { peerAddress(socket).map { PeerAddress($0) } ?? .none }
}

extension PeerAddress {
  /// The kernel's address as nodes tell it each other.
  init(_ address: SocketAddress) {
    let number = address.number
    self.init(high: number.high, low: number.low, port: address.port)
  }
}
