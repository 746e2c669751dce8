import Glibc
import KVClientCore
import Reactor

/// Asking again where a node can't be reached, or says that it will do shortly.
package enum Retry {
  /// Seconds after which retries stop.
  package static var patience: Int { (try? ClientTimeout.configured()) ?? ClientTimeout.standard }
  /// Explains a pause on a terminal.
  package static var waitingMessage: String { "the cluster is unavailable; retrying for up to \(patience) s" }

  /// - Parameter wasReached: the address is right, since it has answered before.
  package static func untilAnswered(
    wasReached: Bool = false, _ ask: () throws -> HTTPResponse
  ) throws -> HTTPResponse {
    // In microseconds. The pauses double up to a second.
    var (waited, pause) = (0, 20_000)
    var window = RetryWindow()
    var progress = ProgressLine()
    defer { progress.clear() }
    while true {
      if waited >= 1_000_000 { progress.show(waitingMessage) }
      do {
        let answer = try ask()
        if (answer.status != 503 && answer.status != 504) || !window.allowsRetry() { return answer }
      } catch {
        // At first it is rather a wrong address.
        if (waited == 0 && !wasReached) || !window.allowsRetry() { throw error }
      }
      usleep(UInt32(pause))
      (waited, pause) = (waited + pause, min(2 * pause, 1_000_000))
    }
  }
}

/// Limits retries by the time since the first failure, which includes the time that the attempts take.
package struct RetryWindow {
  private var deadline: UInt64?

  package init() {}

  /// Records a failure, and returns whether to try again.
  package mutating func allowsRetry() -> Bool {
    let now = Clock.monotonic()
    let end = deadline ?? now + UInt64(Retry.patience) * 1_000_000_000
    deadline = end
    return now < end
  }
}
