import CIOUring
import Glibc

/// A TCP socket that listens but doesn't belong to a loop yet. `Loop.add` takes it over. Otherwise it is closed with
/// this value.
///
/// Accepted sockets inherit its TCP_NODELAY and keepalive settings, which saves system calls for each connection.
package struct Listener: ~Copyable, Sendable {
  let descriptor: Int32
  /// Where it listens, with the real port if 0 was asked for.
  package let address: SocketAddress

  private init(descriptor: Int32, address: SocketAddress) {
    self.descriptor = descriptor
    self.address = address
  }

  deinit { if descriptor >= 0 { Glibc.close(descriptor) } }

  /// Hands the descriptor over; the listener closes nothing any more.
  consuming func take() -> Int32 {
    let taken = descriptor
    discard self
    return taken
  }

  /// How many connections the kernel completes before they are accepted. It lowers this to net.core.somaxconn.
  package static var defaultBacklog: Int32 { 4096 }

  /// Listens alone, or as the first of a group (`shared`).
  ///
  /// With SO_REUSEPORT a second process could share the port without either noticing. So the first socket of a group
  /// binds without this option, and the kernel refuses if anybody else has the port. Only then the option is set, which
  /// opens the port to `another(like:)`. The port is never free in between. One gap remains: once the group exists,
  /// another process of the same user can join it if it uses SO_REUSEPORT itself.
  ///
  /// - Parameter timeout: nanoseconds to keep trying while the port is in use. The kernel removes an io_uring and its
  ///   sockets some milliseconds after the process has ended. Without retries a server that is restarted at once would
  ///   find its own port taken.
  /// - Throws: `ReactorError` of kind `addressInUse`, `addressNotAvailable`, `notPermitted` or `outOfResources`.
  package static func listen(
    on address: SocketAddress, shared: Bool = false, backlog: Int32 = defaultBacklog, timeout: UInt64 = 500_000_000
  ) throws(ReactorError) -> Listener {
    let end = Clock.monotonic() &+ timeout
    while true {
      do throws(ReactorError) {
        return try open(address, sharedBeforeBind: false, sharedAfterBind: shared, backlog: backlog)
      } catch {
        guard error.kind == .addressInUse && Clock.monotonic() < end else { throw error }
        usleep(2000)
      }
    }
  }

  /// One more socket on the port of a `shared` listener; the kernel spreads connections over the group by their hash.
  package static func another(
    like first: borrowing Listener, backlog: Int32 = defaultBacklog
  ) throws(ReactorError) -> Listener {
    try open(first.address, sharedBeforeBind: true, sharedAfterBind: false, backlog: backlog)
  }

  /// Makes the group of a `shared` listener follow `CoreSteering` instead.
  package borrowing func steerBySourcePort(cores: Int) { CoreSteering.install(on: descriptor, cores: cores) }

  /// Limits what the kernel buffers for each accepted socket beyond the bytes in flight (TCP_NOTSENT_LOWAT).
  package borrowing func limitUnsent(to bytes: Int32) {
    Listener.set(descriptor, Int32(IPPROTO_TCP), TCP_NOTSENT_LOWAT, to: bytes)
  }

  private static func open(
    _ address: SocketAddress, sharedBeforeBind: Bool, sharedAfterBind: Bool, backlog: Int32
  ) throws(ReactorError) -> Listener {
    let descriptor = Glibc.socket(address.family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { throw .system("can't create a socket to listen on \(address)", errno) }
    // From here on the descriptor closes itself on every way out.
    let unbound = Listener(descriptor: descriptor, address: address)
    set(descriptor, SOL_SOCKET, SO_REUSEADDR)
    set(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY)
    // A peer that vanishes without a FIN is noticed after a minute of silence.
    set(descriptor, SOL_SOCKET, SO_KEEPALIVE)
    set(descriptor, Int32(IPPROTO_TCP), TCP_KEEPIDLE, to: 30)
    set(descriptor, Int32(IPPROTO_TCP), TCP_KEEPINTVL, to: 10)
    set(descriptor, Int32(IPPROTO_TCP), TCP_KEEPCNT, to: 3)
    if address.family == AF_INET6 { set(descriptor, Int32(IPPROTO_IPV6), IPV6_V6ONLY, to: 0) }
    if sharedBeforeBind { set(descriptor, SOL_SOCKET, SO_REUSEPORT) }
    guard address.withSockaddr({ Glibc.bind(descriptor, $0, $1) }) == 0 else { throw refusal(address, errno) }
    if sharedAfterBind { set(descriptor, SOL_SOCKET, SO_REUSEPORT) }
    guard Glibc.listen(descriptor, backlog) == 0 else { throw refusal(address, errno) }
    let bound = localAddress(of: descriptor) ?? address
    return Listener(descriptor: unbound.take(), address: bound)
  }

  private static func set(_ descriptor: Int32, _ level: Int32, _ option: Int32, to value: Int32 = 1) {
    var value = value
    setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size))
  }

  private static func refusal(_ address: SocketAddress, _ code: Int32) -> ReactorError {
    switch code {
    case EADDRINUSE:
      ReactorError(
        .addressInUse, "\(address) is in use: another process is listening on it. Stop it or choose another port.",
        errno: code)
    case EADDRNOTAVAIL:
      ReactorError(
        .addressNotAvailable, "can't listen on \(address): no interface of this machine has that address.",
        errno: code)
    case EACCES, EPERM:
      ReactorError(
        .notPermitted,
        "can't listen on \(address): ports below 1024 require privileges. Choose a higher port.",
        errno: code)
    default: .system("can't listen on \(address)", code)
    }
  }
}

/// The address a socket is bound to.
func localAddress(of descriptor: Int32) -> SocketAddress? { socketAddress { getsockname(descriptor, $0, $1) } }

/// The address a socket is connected to.
func remoteAddress(of descriptor: Int32) -> SocketAddress? { socketAddress { getpeername(descriptor, $0, $1) } }

private func socketAddress(
  _ read: (UnsafeMutablePointer<sockaddr>, UnsafeMutablePointer<socklen_t>) -> Int32
) -> SocketAddress? {
  var storage = sockaddr_storage()
  return withUnsafeMutableBytes(of: &storage) { bytes in
    var count = socklen_t(bytes.count)
    guard read(bytes.baseAddress!.assumingMemoryBound(to: sockaddr.self), &count) == 0 else { return nil }
    return SocketAddress(UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(bytes)[..<Int(count)]))
  }
}
