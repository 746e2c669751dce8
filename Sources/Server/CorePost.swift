import Reactor

/// A core's ends of the mailboxes to and from the others. Filled before the core's thread starts, then the thread's
/// alone.
final class CorePost: @unchecked Sendable {
  let core: Int
  let count: Int
  private let writers: UnsafeMutablePointer<MailboxWriter>
  private let readers: UnsafeMutablePointer<MailboxReader>
  private let doorbells: [Doorbell]
  private let gathered: UnsafeMutableRawPointer = .allocate(byteCount: CorePost.gatheredBytes, alignment: 64)

  private static var gatheredBytes: Int { 8 << 10 }
  /// Longer messages hold enough requests to be worth a batch of their own.
  private static var longestGathered: Int { 2 << 10 }

  /// - Parameter doorbells: of all cores.
  init(core: Int, doorbells: [Doorbell]) {
    (self.core, self.doorbells, count) = (core, doorbells, doorbells.count)
    writers = .allocate(capacity: count)
    readers = .allocate(capacity: count)
  }

  deinit {
    for other in 0..<count where other != core {
      (writers + other).deinitialize(count: 1)
      (readers + other).deinitialize(count: 1)
    }
    writers.deallocate()
    readers.deallocate()
    gathered.deallocate()
  }

  func add(writer: consuming MailboxWriter, to other: Int) { (writers + other).initialize(to: writer) }
  func add(reader: consuming MailboxReader, from other: Int) { (readers + other).initialize(to: reader) }

  /// The way to another core.
  func writer(to other: Int) -> UnsafeMutablePointer<MailboxWriter> { writers + other }

  /// Tells another core about what was written. Returns whether there was anything.
  func publish(to other: Int) -> Bool {
    guard writers[other].publish() else { return false }
    doorbells[other].ring(from: core)
    return true
  }

  /// Empties the mailboxes, in each sender's order.
  ///
  /// Short messages are concatenated. The engine prefetches within a batch, and with many cores each of them sends
  /// only one or two requests at a time.
  @inline(__always)
  func read(_ receive: (UnsafeRawBufferPointer) -> Void) {
    var filled: Int = 0
    doorbells[core].takeSenders().visit { other in
      while let message = readers[other].next() {
        let isShort: Bool = message.count <= Self.longestGathered
        if filled > 0, !isShort || filled + message.count > Self.gatheredBytes {
          receive(UnsafeRawBufferPointer(start: gathered, count: exchange(&filled, with: 0)))
        }
        if isShort {
          (gathered + filled).copyMemory(from: message.baseAddress!, byteCount: message.count)
          filled += message.count
        } else {
          receive(message)
        }
      }
      readers[other].release()
    }
    if filled > 0 { receive(UnsafeRawBufferPointer(start: gathered, count: filled)) }
  }

  /// Whether any other core has sent something.
  var hasMail: Bool { doorbells[core].hasRung }
}
