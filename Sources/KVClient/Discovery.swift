import Synchronization
import Wire

#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

/// Finds nodes as these find each other: it hears the HELLO that each member of a cluster sends to everybody. It says
/// nothing itself, so no node knows of it.
///
/// Its sockets are bound to what everybody is sent to, and not to all addresses: a datagram that is meant for a node of
/// this machine alone never comes here instead.
struct Discovery: ~Copyable {
  /// Milliseconds that others have to be heard, too, once a node was.
  private static var patience: UInt64 { 50 }
  /// Milliseconds between two looks at whether somebody still waits.
  private static var interval: Int32 { 100 }
  /// Nodes that are enough to begin with: the cluster knows the others.
  private static var maximumCount: Int { 16 }

  private let nameHash: UInt64
  private let channel: BeaconChannel
  private var sockets: [pollfd] = []

  /// The addresses of some members of a cluster.
  ///
  /// - Throws: `KVError.unavailable` if none is heard in time; `CancellationError`.
  static func find(_ cluster: String, on channel: BeaconChannel, timeout: Duration) async throws -> [String] {
    let isOver = Flag()
    let deadline = Driver.now() + UInt64(max(0, timeout.milliseconds))
    let found = await withTaskCancellationHandler {
      await withCheckedContinuation { (waiter: CheckedContinuation<[String], Never>) in
        let isStarted = startThread {
          let discovery = Discovery(cluster, channel)
          waiter.resume(returning: discovery.listen(until: deadline) { isOver.isSet })
        }
        if !isStarted { waiter.resume(returning: []) }
      }
    } onCancel: {
      isOver.set()
    }
    try Task.checkCancellation()
    guard found.isEmpty else { return found }
    throw KVError.unavailable(
      reason: """
        No node of the cluster "\(cluster)" was found on this machine's networks. Start one, or pass node addresses \
        in join.
        """)
  }

  private init(_ cluster: String, _ channel: BeaconChannel) {
    self.channel = channel
    nameHash = Array(cluster.utf8).withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    var list: UnsafeMutablePointer<ifaddrs>?
    guard getifaddrs(&list) == 0 else { return }
    defer { freeifaddrs(list) }
    var interfaces: [ifaddrs] = []
    var next = list
    while let entry = next?.pointee {
      if entry.ifa_addr != nil { interfaces.append(entry) }
      next = entry.ifa_next
    }
    hear(interfaces.filter { $0.ifa_addr.pointee.sa_family == sa_family_t(AF_INET) })
    hear6(interfaces.filter { $0.ifa_addr.pointee.sa_family == sa_family_t(AF_INET6) })
  }

  deinit { for socket in sockets { close(socket.fd) } }

  // MARK: - Sockets

  private mutating func hear(_ interfaces: [ifaddrs]) {
    func address(_ pointer: UnsafePointer<sockaddr>) -> UInt32 {
      UInt32(bigEndian: UnsafeRawPointer(pointer).loadUnaligned(fromByteOffset: 4, as: UInt32.self))
    }
    var places: Set<UInt32> = [.max]
    for interface in interfaces {
      guard let mask = interface.ifa_netmask.map({ address($0) }), mask < .max - 1 else { continue }
      places.insert(address(interface.ifa_addr) | ~mask)
    }
    for place in places { _ = bind(AF_INET, SocketPlace(v4: place, port: channel.port)) }
    guard let descriptor = bind(AF_INET, SocketPlace(v4: channel.group, port: channel.port)) else { return }
    for interface in interfaces {
      var request = ip_mreq(
        imr_multiaddr: in_addr(s_addr: channel.group.bigEndian),
        imr_interface: in_addr(s_addr: address(interface.ifa_addr).bigEndian))
      setsockopt(
        descriptor, Int32(IPPROTO_IP), IP_ADD_MEMBERSHIP, &request, socklen_t(MemoryLayout<ip_mreq>.size))
    }
  }

  private mutating func hear6(_ interfaces: [ifaddrs]) {
    let place = SocketPlace(high: channel.group6.high, low: channel.group6.low, port: channel.port)
    guard !interfaces.isEmpty, let descriptor = bind(AF_INET6, place) else { return }
    for index in Set(interfaces.map { if_nametoindex($0.ifa_name) }) {
      // An address, and the interface.
      var request = (channel.group6.high.bigEndian, channel.group6.low.bigEndian, index)
      setsockopt(descriptor, Int32(IPPROTO_IPV6), IPV6_JOIN_GROUP, &request, 20)
    }
  }

  private mutating func bind(_ family: Int32, _ place: SocketPlace) -> Int32? {
    let descriptor = Platform.openSocket(family, Platform.datagram)
    guard descriptor >= 0 else { return nil }
    var one: Int32 = 1
    setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &one, socklen_t(MemoryLayout<Int32>.size))
    guard place.bind(descriptor) else {
      close(descriptor)
      return nil
    }
    sockets.append(pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0))
    return descriptor
  }

  // MARK: - Hearing

  private consuming func listen(until deadline: UInt64, _ isOver: () -> Bool) -> [String] {
    var found: [String] = []
    var end = deadline
    while Driver.now() < end, found.count < Self.maximumCount, !isOver() {
      let left = Int32(clamping: end - min(end, Driver.now()))
      guard poll(&sockets, nfds_t(sockets.count), min(left, Self.interval)) > 0 else { continue }
      for socket in sockets where socket.revents != 0 {
        while let address = receive(socket.fd) {
          guard let address, !found.contains(address) else { continue }
          if found.isEmpty { end = min(end, Driver.now() + Self.patience) }
          found.append(address)
        }
      }
    }
    return found
  }

  /// Takes one datagram: the sender's address if it is a member, nil if not. Outer nil if there is none.
  private func receive(_ descriptor: Int32) -> String?? {
    withUnsafeTemporaryAllocation(byteCount: 2048, alignment: 8) { buffer -> String?? in
      var source = sockaddr_storage()
      var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
      let count = withUnsafeMutablePointer(to: &source) {
        $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
          recvfrom(descriptor, buffer.baseAddress, buffer.count, 0, $0, &length)
        }
      }
      guard count >= 0 else { return nil }
      guard let hello = HelloGlimpse(UnsafeRawBufferPointer(rebasing: buffer[..<count])), hello.isMember,
        hello.nameHash == nameHash
      else { return .some(nil) }
      return .some(withUnsafeBytes(of: &source) { SocketPlace.text($0) })
    }
  }
}

/// A flag that one thread sets for another.
private final class Flag: Sendable {
  private let value = Atomic<Bool>(false)
  var isSet: Bool { value.load(ordering: .relaxed) }
  func set() { value.store(true, ordering: .relaxed) }
}
