import CIOUring
import Glibc

/// Lets other threads wake a loop that sleeps in `poll`.
///
/// There are two ways, and neither loses a wake-up:
/// - `wake()` always wakes the loop. Calls between two turns cause only one system call and one `.woken` event.
/// - `wakeIfAsleep()` causes no event, and makes no system call while the loop is awake. Both sides follow Dekker's
///   pattern. The sender publishes its message and then checks whether the loop sleeps. The loop says that it is about
///   to sleep (`Loop.announceSleep`) and then checks for messages again. All four accesses are sequentially consistent,
///   so at least one side sees the other.
package final class Waker: @unchecked Sendable {
  /// Holds the flags below. `asleep` has a cache line of its own.
  private let words: UnsafeMutableRawPointer
  let descriptor: Int32

  /// 1 while a wake-up is on its way.
  private var pending: UnsafeMutablePointer<UInt64> { words.assumingMemoryBound(to: UInt64.self) }
  /// 1 while a `.woken` event is due.
  private var notified: UnsafeMutablePointer<UInt64> { pending + 1 }
  /// 1 while the loop sleeps or is about to.
  private var asleep: UnsafeMutablePointer<UInt64> { (words + 128).assumingMemoryBound(to: UInt64.self) }

  /// - Throws: `ReactorError` if no descriptor is left.
  package init() throws(ReactorError) {
    descriptor = eventfd(0, Int32(EFD_CLOEXEC | EFD_NONBLOCK))
    guard descriptor >= 0 else { throw .system("can't create an eventfd", errno) }
    words = .allocate(byteCount: 256, alignment: 128)
    words.initializeMemory(as: UInt64.self, repeating: 0, count: 32)
  }

  deinit {
    Glibc.close(descriptor)
    words.deallocate()
  }

  /// Makes the loop's present or next `poll` return with `.woken`, from any thread.
  package func wake() {
    _ = kvd_exchange_ordered(notified, 1)
    interrupt()
  }

  private func interrupt() {
    // Another thread may have woken the loop already. The exchange is needed all the same: it makes everything that
    // this thread has written visible to the loop's next turn. A plain read wouldn't.
    if kvd_exchange_ordered(pending, 1) != 0 { return }
    // The counter is never read back, only watched for its edges. It can't reach its limit of 2^64 - 2.
    eventfd_write(descriptor, 1)
  }

  /// Makes the loop check its mailboxes if it sleeps. Call it after publishing with a sequentially consistent store.
  /// The loop's owner has a part in this too: see the description of the type.
  package func wakeIfAsleep() {
    if kvd_load_ordered(asleep) != 0 { interrupt() }
  }

  /// Called by the loop: from here on senders wake it.
  func announceSleep() { kvd_store_ordered(asleep, 1) }

  /// Called by the loop: it is awake, so senders needn't wake it.
  func awake() { if kvd_load_acquire(asleep) != 0 { kvd_store_release(asleep, 0) } }

  /// Called by the loop: the wake-up has arrived. What was published before it is visible now.
  /// Returns whether `wake()` was called.
  func heard() -> Bool {
    _ = kvd_exchange_ordered(pending, 0)
    return kvd_exchange_ordered(notified, 0) != 0
  }
}
