import Foundation
import KVClient
import Synchronization

// What a program does whose nodes come and go. See `test_client_cluster.py`.
extension Checks {
  /// Counts until there is nothing more to read, and says how often that was and how long it took at most.
  static func count(_ kv: KVClient) async throws {
    let isOver = InputEnd()
    Thread.detachNewThread { isOver.wait() }
    let counter = kv.map("counted", of: Int.self)
    let clock = ContinuousClock()
    var (count, slowest) = (0, Duration.zero)
    while !isOver.isThere {
      slowest = max(slowest, try await clock.measure { expect(try await counter.increment("n") == count + 1) })
      count += 1
    }
    print("counted \(count), the slowest took \(Int(slowest / .milliseconds(1))) ms")
  }

  /// The end of the standard input.
  private final class InputEnd: Sendable {
    private let value = Atomic<Bool>(false)
    var isThere: Bool { value.load(ordering: .relaxed) }

    func wait() {
      while readLine() != nil {}
      value.store(true, ordering: .relaxed)
    }
  }
}
