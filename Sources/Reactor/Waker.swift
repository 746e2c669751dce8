import CIOUring
import Glibc

/// Lets other threads wake a loop that sleeps in `poll`.
package final class Waker: @unchecked Sendable {
  /// For senders of mail.
  package let doorbell: Doorbell

  var descriptor: Int32 { doorbell.descriptor }

  /// - Throws: `ReactorError` if no descriptor is left.
  package init() throws(ReactorError) {
    let descriptor: Int32 = eventfd(0, Int32(EFD_CLOEXEC | EFD_NONBLOCK))
    guard descriptor >= 0 else { throw .system("can't create an eventfd", errno) }
    let memory = UnsafeMutableRawPointer.allocate(byteCount: 256, alignment: 128)
    doorbell = Doorbell(
      words: memory.initializeMemory(as: UInt64.self, repeating: 0, count: 32), descriptor: descriptor)
  }

  deinit {
    Glibc.close(descriptor)
    doorbell.words.deallocate()
  }

  /// Makes the loop's present or next `poll` return with `.woken`, from any thread. Calls between two turns cause only
  /// one system call and one event.
  package func wake() {
    _ = kvd_exchange_ordered(doorbell.notified, 1)
    doorbell.interrupt()
  }

  /// Called by the loop: from here on senders wake it.
  func announceSleep() { kvd_store_ordered(doorbell.asleep, 1) }

  /// Called by the loop: it is awake, so senders needn't wake it.
  func awake() { if kvd_load_acquire(doorbell.asleep) != 0 { kvd_store_release(doorbell.asleep, 0) } }

  /// Called by the loop: the wake-up has arrived. What was published before it is visible now. Returns whether `wake()`
  /// was called.
  func heard() -> Bool {
    _ = kvd_exchange_ordered(doorbell.pending, 0)
    return kvd_exchange_ordered(doorbell.notified, 0) != 0
  }
}
