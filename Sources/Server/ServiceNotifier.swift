import Basics
import CommandSupport
import Glibc
import KVClientCore
import Reactor
import Topology

/// Tells systemd when the node has started (sd_notify(3)), so that `systemctl start` returns when the data is there.
enum ServiceNotifier {
  /// Nanoseconds after which the start counts as finished although the node isn't ready.
  private static var timeout: UInt64 { 300_000_000_000 }

  /// Does nothing unless the service manager has named a socket.
  static func start(_ shared: SharedState) throws {
    guard let socket = getenv("NOTIFY_SOCKET").map({ String(cString: $0) }), !socket.isEmpty else { return }
    let deadline = Clock.monotonic() + timeout
    try Thread.start(name: "kvd-notify") {
      // A node that waits for others must not hold up whoever is about to start them.
      while [nil, .verifyingSnapshot].contains(shared.newestView()?.view.waiting), Clock.monotonic() < deadline,
        !isReady(shared)
      {
        usleep(50_000)
      }
      if !send("READY=1", to: socket) {
        shared.log.write(.warning, "can't notify the service manager", [("type", "SETTING"), ("socket", socket)])
      }
    }.detach()
  }

  private static func isReady(_ shared: SharedState) -> Bool {
    let request = HTTPRequest("GET", "/readyz", host: "localhost").bytes()
    guard let connection = InternalConnection(shared, sending: request) else { return false }
    var response = HTTPResponse()
    while !response.isComplete {
      let bytes = connection.receive()
      guard !bytes.isEmpty, (try? response.receive(bytes)) != nil else { return false }
    }
    return response.status == 200
  }

  /// - Parameter path: of a datagram socket; a leading `@` stands for the abstract namespace.
  private static func send(_ message: String, to path: String) -> Bool {
    var address = sockaddr_un()
    address.sun_family = sa_family_t(AF_UNIX)
    var name = Array(path.utf8)
    guard name.count < MemoryLayout.size(ofValue: address.sun_path) else { return false }
    if name[0] == UInt8(ascii: "@") { name[0] = 0 }
    withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: name) }
    let descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { return false }
    defer { close(descriptor) }
    let length = socklen_t(MemoryLayout<sa_family_t>.size + name.count)
    return withUnsafeBytes(of: address) { bytes in
      sendto(
        descriptor, message, message.utf8.count, 0, bytes.baseAddress!.assumingMemoryBound(to: sockaddr.self), length)
    } >= 0
  }
}
