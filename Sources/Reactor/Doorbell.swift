import CIOUring
import Glibc

/// Tells a loop which of its mailboxes have messages, so that it need not poll all of them. It is part of the loop's
/// `Waker`, and valid for as long as that exists.
///
/// Ringing makes no system call while the loop is awake, and causes no event. Both sides follow Dekker's pattern. The
/// sender sets its bit and then checks whether the loop sleeps. The loop says that it is about to sleep
/// (`Loop.announceSleep`) and then checks the bits again. All four accesses are sequentially consistent, so at least
/// one side sees the other.
package struct Doorbell: @unchecked Sendable {
  /// Two cache lines with the words below.
  let words: UnsafeMutablePointer<UInt64>
  let descriptor: Int32

  /// 1 while a wake-up is on its way.
  var pending: UnsafeMutablePointer<UInt64> { words }
  /// 1 while a `.woken` event is due.
  var notified: UnsafeMutablePointer<UInt64> { words + 1 }
  /// 1 while the loop sleeps or is about to.
  var asleep: UnsafeMutablePointer<UInt64> { words + 16 }
  /// The four words of a `LoopSet`.
  private var senders: UnsafeMutablePointer<UInt64> { words + 17 }

  /// Call it after publishing, from any thread.
  ///
  /// - Parameter sender: from 0 to 255.
  package func ring(from sender: Int) {
    precondition(sender >= 0 && sender < 256, "a sender without a bit")
    kvd_or_ordered(senders + sender >> 6, 1 &<< UInt64(sender))
    if kvd_load_ordered(asleep) != 0 { interrupt() }
  }

  /// Whether anybody has rung since `takeSenders`.
  package var hasRung: Bool {
    kvd_load_ordered(senders) | kvd_load_ordered(senders + 1) | kvd_load_ordered(senders + 2)
      | kvd_load_ordered(senders + 3) != 0
  }

  /// Returns who has rung since the last call. What they had published is visible now.
  package func takeSenders() -> LoopSet {
    var result = LoopSet()
    for word in 0..<4 where kvd_load_ordered(senders + word) != 0 {
      result.words[word] = kvd_exchange_ordered(senders + word, 0)
    }
    return result
  }

  /// Ends the loop's present or next wait.
  func interrupt() {
    // Another thread may have woken the loop already. The exchange is needed all the same: it makes everything that
    // this thread has written visible to the loop's next turn. A plain read wouldn't.
    if kvd_exchange_ordered(pending, 1) != 0 { return }
    // The counter is never read back, only watched for its edges. It can't reach its limit of 2^64 - 2.
    eventfd_write(descriptor, 1)
  }
}
