import Basics
import CommandSupport
import Glibc
import Reactor
import Synchronization
import Topology

/// Reports the node's state to systemd (sd_notify(3)), so that `systemctl start` returns when the data is there, and a
/// node that is still handing over data is not killed. Does nothing unless the service manager has named a socket.
enum ServiceNotifier {
  private static let socketPath = getenv("NOTIFY_SOCKET").map { String(cString: $0) } ?? ""
  /// Locked while sending, so that `READY` never follows `STOPPING`.
  private static let state = Mutex(ServiceState(now: Clock.monotonic()))

  static func start(_ shared: SharedState) throws {
    guard !socketPath.isEmpty else { return }
    try Thread.start(name: "kvd-notify") {
      var hasWarned = false
      while true {
        let isStarting = state.withLock { $0.isStarting }
        let (hasLease, view) = (shared.clock.read().hasLease, shared.newestView()?.view)
        let status = NodeStatus(view, hasLease: hasLease, hasStalledCore: view?.faults.stalledCores.isEmpty == false)
        if !report(view, problem: status.problem), !hasWarned {
          shared.log.write(.warning, "can't notify the service manager", [("type", "SETTING"), ("socket", socketPath)])
          hasWarned = true
        }
        usleep(isStarting && !hasWarned ? 50_000 : 1_000_000)
      }
    }.detach()
  }

  /// Reports the first signal at once, since the process may exit before the next periodic report.
  static func beginShutdown() {
    guard !socketPath.isEmpty else { return }
    state.withLock { $0.isStopping = true }
    _ = report(nil, problem: nil)
  }

  /// Sends what has changed. Returns false if that failed; the next report then repeats it.
  private static func report(_ view: ClusterView?, problem: Problem?) -> Bool {
    state.withLock { state in
      var next = state
      let lines = next.update(view, problem: problem, now: Clock.monotonic())
      guard lines.isEmpty || send(lines.joined(separator: "\n"), to: socketPath) else { return false }
      state = next
      return true
    }
  }

  /// - Parameter path: of a datagram socket; a leading `@` stands for the abstract namespace.
  private static func send(_ message: String, to path: String) -> Bool {
    var address = sockaddr_un()
    address.sun_family = sa_family_t(AF_UNIX)
    var name = Array(path.utf8)
    guard name.count < MemoryLayout.size(ofValue: address.sun_path) else { return false }
    if name[0] == UInt8(ascii: "@") { name[0] = 0 }
    withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: name) }
    let descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue), 0)
    guard descriptor >= 0 else { return false }
    defer { close(descriptor) }
    let length = socklen_t(MemoryLayout<sa_family_t>.size + name.count)
    return withUnsafeBytes(of: address) { bytes in
      sendto(
        descriptor, message, message.utf8.count, 0, bytes.baseAddress!.assumingMemoryBound(to: sockaddr.self), length)
    } >= 0
  }
}

/// What the service manager has been sent.
private struct ServiceState {
  var isStopping = false
  private var hasSentReady = false
  private var hasSentStopping = false
  private var status = ""
  /// When the start counts as finished although the node isn't ready (monotonic nanoseconds).
  private let startDeadline: UInt64
  /// Since when the node has been waiting for other nodes.
  private var waitingSince: UInt64?
  private var nextExtension: UInt64 = 0
  /// The fewest bytes that were left to hand over.
  private var remainingBytes = Int.max

  /// Longer than a node needs to hear a running cluster, and for that cluster to elect a leader.
  private static var longestWait: UInt64 { 4_000_000_000 }
  /// Asks for 30 s from now. It never shortens the unit's own timeout.
  private static var timeoutExtension: String { "EXTEND_TIMEOUT_USEC=30000000" }

  init(now: UInt64) { startDeadline = now + 300_000_000_000 }

  var isStarting: Bool { !hasSentReady && !isStopping }

  /// Returns the assignments to send.
  ///
  /// - Parameter problem: see `NodeStatus.problem`.
  mutating func update(_ view: ClusterView?, problem: Problem?, now: UInt64) -> [String] {
    let isReady = view != nil && problem == nil
    var lines = isStopping ? stopping(view?.departure) : isStarting ? starting(view, isReady: isReady, now: now) : []
    let current = String(describe(view, problem).map { $0.isNewline ? " " : $0 })
    if exchange(&status, with: current) != current { lines.append("STATUS=\(current)") }
    return lines
  }

  private mutating func starting(_ view: ClusterView?, isReady: Bool, now: UInt64) -> [String] {
    // A node that waits for others must not hold up whoever is about to start them. But each start begins with a wait.
    let awaitsOthers: Bool = ![nil, .verifyingSnapshot, .openingDirectory].contains(view?.waiting)
    waitingSince = awaitsOthers ? waitingSince ?? now : nil
    hasSentReady = isReady || now >= min(startDeadline, waitingSince.map { $0 + Self.longestWait } ?? .max)
    if hasSentReady { return ["READY=1"] }
    guard now >= nextExtension else { return [] }
    nextExtension = now + 5_000_000_000
    return [Self.timeoutExtension]
  }

  /// Only progress extends the timeout, so that a node that is stuck is still killed.
  private mutating func stopping(_ departure: Departure?) -> [String] {
    guard exchange(&hasSentStopping, with: true) else { return ["STOPPING=1"] }
    guard let bytes = departure?.bytes, bytes > 0, bytes < remainingBytes else { return [] }
    remainingBytes = bytes
    return [Self.timeoutExtension]
  }

  private func describe(_ view: ClusterView?, _ problem: Problem?) -> String {
    if isStopping {
      guard let view, let departure = view.departure, !departure.isEmpty else { return "Stopping" }
      return "Stopping. \(departure.sentence(hasLeader: view.leader != nil))"
    }
    if let reason = view?.waiting?.sentence ?? view?.awaitedData { return reason }
    guard let view, let topology = view.topology else { return "Starting" }
    if topology.isRestoring { return "Restoring data" }
    guard let problem else { return "Running" }
    if isStarting { return "Starting" }
    return view.leader == nil ? "Waiting for a leader" : String(decoding: problem.message, as: UTF8.self)
  }
}
