import CIOUring
import Glibc

/// A TCP connection whose calls wait, for command-line clients and tests that need no loop.
///
/// They wait in `poll`, until a deadline. The socket's own timeouts (SO_RCVTIMEO) would begin anew each time that the
/// process is stopped or frozen (signal(7)), and so might never end.
package struct BlockingSocket: ~Copyable {
  let descriptor: Int32
  private let patience: Int

  /// Connects.
  ///
  /// - Parameter patience: seconds that connecting, and then each step, may take; 0 for as long as it takes.
  /// - Throws: `ReactorError` with the kernel's reason.
  package init(connectingTo address: SocketAddress, patience: Int = 0) throws(ReactorError) {
    let type = SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
    descriptor = Glibc.socket(address.family, Int32(type), 0)
    self.patience = patience
    guard descriptor >= 0 else { throw .system("can't create a socket to connect to \(address)", errno) }
    // Otherwise a request that follows a TLS handshake waits 40 ms for a delayed acknowledgement.
    var on: Int32 = 1
    setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &on, socklen_t(MemoryLayout<Int32>.size))
    try connect(to: address)
  }

  deinit { Glibc.close(descriptor) }

  private borrowing func connect(to address: SocketAddress) throws(ReactorError) {
    var code = address.withSockaddr { Glibc.connect(descriptor, $0, $1) == 0 ? 0 : errno }
    if code == EINPROGRESS { code = wait(for: POLLOUT) }
    var size = socklen_t(MemoryLayout<Int32>.size)
    if code == 0 { getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &code, &size) }
    guard code == 0 else { throw .system("can't connect to \(address)", code) }
  }

  /// Sends all bytes.
  package borrowing func write(_ bytes: [UInt8]) throws(ReactorError) {
    var sent = 0
    while sent < bytes.count {
      sent += try transfer("sending failed", when: POLLOUT) {
        bytes.withUnsafeBytes { Glibc.send(descriptor, $0.baseAddress! + sent, $0.count - sent, Int32(MSG_NOSIGNAL)) }
      }
    }
  }

  /// Appends what comes next; false at the end of the peer's stream.
  package borrowing func readSome(into bytes: inout [UInt8]) throws(ReactorError) -> Bool {
    let room = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: 64 << 10)
    defer { room.deallocate() }
    let count = try transfer("receiving failed", when: POLLIN) {
      Glibc.recv(descriptor, room.baseAddress, room.count, 0)
    }
    bytes.append(contentsOf: UnsafeBufferPointer(start: room.baseAddress, count: count))
    return count > 0
  }

  /// The bytes that `call` has moved, as soon as it could.
  private borrowing func transfer(_ failure: String, when events: Int32, _ call: () -> Int) throws(ReactorError) -> Int
  {
    while true {
      let count = call()
      if count >= 0 { return count }
      let code = errno == EAGAIN ? wait(for: events) : errno
      guard code == 0 else { throw .system(failure, code) }
    }
  }

  /// 0 when the socket is ready or broken; else an errno.
  private borrowing func wait(for events: Int32) -> Int32 {
    let deadline = Clock.monotonic() / 1_000_000 + UInt64(patience) * 1000
    var wanted = pollfd(fd: descriptor, events: Int16(events), revents: 0)
    while true {
      let left = deadline - min(deadline, Clock.monotonic() / 1_000_000)
      let count = poll(&wanted, 1, patience == 0 ? -1 : Int32(left))
      if count >= 0 { return count > 0 ? 0 : ETIMEDOUT }
      if errno != EINTR { return errno }
    }
  }
}
