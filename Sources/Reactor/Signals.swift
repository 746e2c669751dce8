import CIOUring
import Glibc

/// Delivers the signals of the process through a descriptor (signalfd) instead of handlers.
package struct SignalSource: ~Copyable, Sendable {
  let descriptor: Int32

  /// Blocks the signals in the calling thread and collects them here. Call it before any other thread is started: they
  /// inherit the block, and one thread that doesn't would take the signal's default way.
  ///
  /// - Throws: `ReactorError` if no descriptor is left.
  package static func block(_ signals: [Int32]) throws(ReactorError) -> SignalSource {
    let descriptor = kvd_signal_descriptor(signals, Int32(signals.count))
    guard descriptor >= 0 else { throw .system("can't receive signals", -descriptor) }
    return SignalSource(descriptor: descriptor)
  }

  private init(descriptor: Int32) { self.descriptor = descriptor }

  deinit { Glibc.close(descriptor) }

  /// A write to a closed pipe or socket then fails with EPIPE instead of killing the process.
  package static func ignoreBrokenPipes() { kvd_ignore_signal(SIGPIPE) }

  /// A write beyond `ulimit -f` then fails with EFBIG instead of killing the process.
  package static func ignoreFileSizeLimit() { kvd_ignore_signal(SIGXFSZ) }
}

/// What signals ask of a node. The first one asks it to leave its cluster and end, which takes time. A second one asks
/// it to end now.
package struct StopRequest: Sendable {
  /// What to do about a signal.
  package enum Order: Sendable { case nothing, leave, end }

  /// How long the first signal is followed by others that mean the same (nanoseconds): `timeout` and process managers
  /// send one to the process and one to its group.
  package static var echo: UInt64 { 250_000_000 }
  private var since: UInt64?

  package init() {}

  /// Collects the signals that stop a node, and ignores those that mean something else to other servers and would end
  /// it with its data: SIGUSR1 and SIGUSR2. SIGHUP, by which a terminal that is closed ends what runs in it, is left
  /// alone where it is ignored, as nohup has it.
  package static func signals() throws(ReactorError) -> SignalSource {
    kvd_ignore_signal(SIGUSR1)
    kvd_ignore_signal(SIGUSR2)
    return try SignalSource.block(kvd_ignores_signal(SIGHUP) != 0 ? [SIGTERM, SIGINT] : [SIGTERM, SIGINT, SIGHUP])
  }

  /// Whether a signal to stop has been sent to the process, and no thread has taken it.
  package static var isPending: Bool {
    var pending = sigset_t()
    return sigpending(&pending) == 0 && [SIGTERM, SIGINT].contains { sigismember(&pending, $0) == 1 }
  }

  /// Takes a signal. SIGHUP hurries nobody: shells and terminals send it twice, and systemd behind SIGTERM.
  package mutating func take(_ signal: Int32, now: UInt64) -> Order {
    guard let since else {
      since = now
      return .leave
    }
    return signal == SIGHUP || now < since + StopRequest.echo ? .nothing : .end
  }
}
