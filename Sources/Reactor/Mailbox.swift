import CIOUring

/// A bounded queue of messages from one thread to another: a ring buffer with one writer and one reader (Lamport,
/// 1983).
///
/// The indices of both ends are on separate cache lines, and each end keeps a copy of the other's index. So a cache
/// line moves between cores only when a copy is used up. Indices count bytes without end and are taken modulo the
/// capacity, a power of two.
///
/// Each message is contiguous, behind a header of 8 bytes. If a message doesn't fit before the end of the ring, the
/// rest is skipped and the message starts at the beginning.
///
/// The reader sees messages after `publish`, which is called once per turn and not for each message.
package enum Mailbox {
  /// Bytes in front of each message.
  static var headerCount: Int { 8 }
  /// A header that says: nothing more until the ring's beginning.
  static var skip: UInt64 { UInt64.max }

  /// Creates a mailbox of at least `capacity` bytes and returns its two ends. Each may go to a thread of its own.
  ///
  /// - Parameter resident: the ring wraps at this offset unless a message is longer, so the rest stays untouched.
  package static func make(capacity: Int, resident: Int = .max) -> MailboxPair {
    precondition(capacity > 0 && capacity <= 1 << 40, "a mailbox of an impossible size")
    var size = 256
    while size < capacity { size <<= 1 }
    let storage = MailboxStorage(capacity: size)
    return MailboxPair(writer: MailboxWriter(storage, resident: resident), reader: MailboxReader(storage))
  }

  /// The room a message takes in the ring: header and padding included.
  @inline(__always) static func room(_ count: Int) -> Int { (count &+ headerCount &+ 7) & ~7 }
}

/// The two ends of one mailbox; take each out once.
package struct MailboxPair: ~Copyable, Sendable {
  /// The end of the one thread that writes.
  package let writer: MailboxWriter
  /// The end of the one thread that reads.
  package let reader: MailboxReader

  /// Hands out both ends.
  package consuming func split(_ body: (consuming MailboxWriter, consuming MailboxReader) -> Void) {
    body(writer, reader)
  }
}

/// The memory that both ends share: tail, head, ring. It is freed with the last end.
final class MailboxStorage: @unchecked Sendable {
  /// Allocated apart from the ring. At the starts of large blocks, the indices of all mailboxes would fall into the
  /// same cache set.
  private let indices: UnsafeMutableRawPointer
  let ring: UnsafeMutableRawPointer
  let capacity: Int

  /// Bytes ever published; the writer's.
  var tail: UnsafeMutablePointer<UInt64> { indices.assumingMemoryBound(to: UInt64.self) }
  /// Bytes ever consumed; the reader's.
  var head: UnsafeMutablePointer<UInt64> { (indices + 128).assumingMemoryBound(to: UInt64.self) }

  init(capacity: Int) {
    self.capacity = capacity
    // 128 bytes between the indices: processors fetch cache lines in pairs.
    indices = .allocate(byteCount: 256, alignment: 128)
    indices.initializeMemory(as: UInt64.self, repeating: 0, count: 32)
    ring = .allocate(byteCount: capacity, alignment: 128)
  }

  deinit {
    indices.deallocate()
    ring.deallocate()
  }
}

/// The end of a mailbox that writes; used by one thread.
package struct MailboxWriter: ~Copyable, @unchecked Sendable {
  private let storage: MailboxStorage
  private let ring: UnsafeMutableRawPointer
  private let tail: UnsafeMutablePointer<UInt64>
  private let head: UnsafeMutablePointer<UInt64>
  private let capacity: Int
  /// Bytes written, of which the reader knows `published`.
  private var written: UInt64 = 0
  private var published: UInt64 = 0
  /// What of the reader's index was last seen.
  private var consumed: UInt64 = 0
  private var reserved = -1
  /// Bytes that `rewind` leaves at least, and those that it left last. They double whenever they did not suffice.
  private var window = 8 << 10
  private var rewoundAt = 0
  private let resident: Int

  init(_ storage: MailboxStorage, resident: Int) {
    self.resident = resident
    self.storage = storage
    ring = storage.ring
    tail = storage.tail
    head = storage.head
    capacity = storage.capacity
  }

  /// Bytes of the longest message. It fits an empty ring wherever the index is.
  package var maximumMessage: Int { capacity / 2 - Mailbox.headerCount }

  /// Returns room for a message of up to `count` bytes, aligned to 8 bytes, or nil while the ring is too full. Fill it,
  /// then call `commit`.
  package mutating func reserve(_ count: Int) -> UnsafeMutableRawPointer? {
    precondition(count >= 0 && count <= maximumMessage, "a message longer than the mailbox takes")
    precondition(reserved < 0, "the message before wasn't committed")
    let room = Mailbox.room(count)
    var position = Int(truncatingIfNeeded: written) & (capacity &- 1)
    let toEnd = capacity &- position
    let skipped = room <= toEnd && position < max(resident, room) ? 0 : toEnd
    guard hasRoom(skipped &+ room) else {
      window = max(window, 2 &* rewoundAt)
      return nil
    }
    if skipped > 0 {
      ring.storeBytes(of: Mailbox.skip, toByteOffset: position, as: UInt64.self)
      written &+= UInt64(skipped)
      position = 0
    }
    reserved = count
    return ring + position + Mailbox.headerCount
  }

  /// Ends the message at `count` bytes, at most what was reserved.
  package mutating func commit(_ count: Int) {
    precondition(count >= 0 && count <= reserved, "committing more than was reserved")
    let position = Int(truncatingIfNeeded: written) & (capacity &- 1)
    ring.storeBytes(of: UInt64(count), toByteOffset: position, as: UInt64.self)
    written &+= UInt64(truncatingIfNeeded: Mailbox.room(count))
    reserved = -1
  }

  /// Goes back to the start of the ring if it is empty, and the bytes passed suffice for the traffic: `expected` bytes
  /// are about to be written. So only that much of the ring is ever resident. A message must follow before `publish`.
  package mutating func rewind(expecting expected: Int) {
    let position = Int(truncatingIfNeeded: written) & (capacity &- 1)
    guard position >= max(window, 2 &* Mailbox.room(expected)) else { return }
    consumed = kvd_load_acquire(head)
    guard consumed == written else { return }
    ring.storeBytes(of: Mailbox.skip, toByteOffset: position, as: UInt64.self)
    written &+= UInt64(capacity &- position)
    rewoundAt = position
  }

  /// Copies a whole message in; false while the ring is too full.
  package mutating func write(_ bytes: UnsafeRawPointer, count: Int) -> Bool {
    guard let target = reserve(count) else { return false }
    target.copyMemory(from: bytes, byteCount: count)
    commit(count)
    return true
  }

  /// Makes all committed messages visible to the reader. Returns whether there were any; then ring the reader's
  /// `Doorbell`.
  package mutating func publish() -> Bool {
    guard written != published else { return false }
    published = written
    kvd_store_release(tail, written)
    return true
  }

  private mutating func hasRoom(_ count: Int) -> Bool {
    let limit = UInt64(capacity &- count)
    if written &- consumed <= limit { return true }
    consumed = kvd_load_acquire(head)
    return written &- consumed <= limit
  }
}

/// The end of a mailbox that reads; used by one thread.
package struct MailboxReader: ~Copyable, @unchecked Sendable {
  private let storage: MailboxStorage
  private let ring: UnsafeMutableRawPointer
  private let tail: UnsafeMutablePointer<UInt64>
  private let head: UnsafeMutablePointer<UInt64>
  private let capacity: Int
  /// Bytes read, of which the writer knows `released`.
  private var read: UInt64 = 0
  private var released: UInt64 = 0
  /// What of the writer's index was last seen.
  private var available: UInt64 = 0

  init(_ storage: MailboxStorage) {
    self.storage = storage
    ring = storage.ring
    tail = storage.tail
    head = storage.head
    capacity = storage.capacity
  }

  /// The next message, or nil if there is none; its bytes stay until `release`.
  package mutating func next() -> UnsafeRawBufferPointer? {
    if read == available {
      available = kvd_load_acquire(tail)
      if read == available { return nil }
    }
    var position = Int(truncatingIfNeeded: read) & (capacity &- 1)
    var header = ring.load(fromByteOffset: position, as: UInt64.self)
    if header == Mailbox.skip {
      // A skip is always published together with the message behind it.
      read &+= UInt64(truncatingIfNeeded: capacity &- position)
      position = 0
      header = ring.load(as: UInt64.self)
    }
    let count = Int(truncatingIfNeeded: header)
    precondition(count >= 0 && position &+ Mailbox.room(count) <= capacity, "a mailbox with a broken header")
    read &+= UInt64(truncatingIfNeeded: Mailbox.room(count))
    return UnsafeRawBufferPointer(start: ring + position + Mailbox.headerCount, count: count)
  }

  /// Gives the room of all messages read so far back to the writer. Once per turn is enough.
  package mutating func release() {
    guard read != released else { return }
    released = read
    kvd_store_release(head, read)
  }
}
