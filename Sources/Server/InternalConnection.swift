import Glibc

/// A blocking HTTP connection from a helper thread to core 0 of its own node. It uses no port and no TLS, and the limit
/// on connections does not apply to it.
final class InternalConnection {
  let descriptor: Int32

  /// Nil if the process has no descriptors left.
  init?(_ shared: SharedState, sending request: [UInt8]) {
    guard let (own, other) = socketPair() else { return nil }
    descriptor = own
    shared.connectInternally(other)
    var sent = 0
    // After an error, the response or the end of the connection tells what has happened.
    while sent < request.count {
      let count = request.withUnsafeBytes { write(own, $0.baseAddress! + sent, $0.count - sent) }
      if count < 0, errno != EINTR { break }
      sent += max(count, 0)
    }
  }

  deinit { close(descriptor) }

  /// Waits for the next bytes; none at the end of the connection.
  func receive() -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: 64 << 10) { buffer, count in
      repeat { count = read(descriptor, buffer.baseAddress, buffer.count) } while count < 0 && errno == EINTR
      count = max(count, 0)
    }
  }
}

/// Two connected stream sockets; nil if the process has no descriptors left.
func socketPair(flags: Int32 = 0) -> (Int32, Int32)? {
  var pair: [Int32] = [-1, -1]
  let type = Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue) | flags
  return socketpair(AF_UNIX, type, 0, &pair) == 0 ? (pair[0], pair[1]) : nil
}
