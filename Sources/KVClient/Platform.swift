#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

/// The differences between the socket interfaces of Linux and Darwin. The Darwin branch is untested.
enum Platform {
  #if canImport(Darwin)
    static var stream: Int32 { SOCK_STREAM }
    static var datagram: Int32 { SOCK_DGRAM }
    static var socketFlags: Int32 { 0 }
    static var sendFlags: Int32 { 0 }
    static var continuousClock: clockid_t { CLOCK_MONOTONIC }

    /// Sets the options that Linux takes as flags: non-blocking, close on exec, and no SIGPIPE.
    static func configure(_ descriptor: Int32) {
      _ = fcntl(descriptor, F_SETFL, fcntl(descriptor, F_GETFL) | O_NONBLOCK)
      _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
      var one: Int32 = 1
      _ = setsockopt(descriptor, SOL_SOCKET, SO_NOSIGPIPE, &one, socklen_t(MemoryLayout<Int32>.size))
    }

    /// The bytes in a TCP socket's send queue, whether sent or not; 0 on failure.
    static func unacknowledgedBytes(_ descriptor: Int32) -> Int {
      var (count, size) = (Int32(0), socklen_t(MemoryLayout<Int32>.size))
      return getsockopt(descriptor, SOL_SOCKET, SO_NWRITE, &count, &size) == 0 ? Int(count) : 0
    }
  #else
    static var stream: Int32 { Int32(SOCK_STREAM.rawValue) }
    static var datagram: Int32 { Int32(SOCK_DGRAM.rawValue) }
    static var socketFlags: Int32 { Int32(SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue) }
    static var sendFlags: Int32 { Int32(MSG_NOSIGNAL) }
    static var continuousClock: clockid_t { CLOCK_BOOTTIME }

    static func configure(_ descriptor: Int32) {}

    static func unacknowledgedBytes(_ descriptor: Int32) -> Int {
      var count: Int32 = 0
      return ioctl(descriptor, UInt(TIOCOUTQ), &count) == 0 ? Int(count) : 0
    }
  #endif

  /// The offset of the address family in a `sockaddr`. On Darwin a length comes first.
  static var familyOffset: Int { MemoryLayout<sockaddr>.offset(of: \.sa_family)! }

  /// Opens a non-blocking socket. Returns -1 and sets `errno` on failure.
  static func openSocket(_ family: Int32, _ type: Int32) -> Int32 {
    let descriptor = socket(family, type | socketFlags, 0)
    if descriptor >= 0 { configure(descriptor) }
    return descriptor
  }
}
