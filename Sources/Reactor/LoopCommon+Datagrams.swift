import CIOUring
import Glibc

/// The memory for the datagrams that a turn reads with `recvfrom`.
struct DatagramArena: ~Copyable {
  /// Reserved with the first datagram socket.
  fileprivate var region: UnsafeMutablePointer<MemoryRegion>?
  /// Datagrams in it.
  var used: Int = 0
  /// When the sockets are read out of turn if the kernel still has a backlog (monotonic nanoseconds); 0 without one.
  fileprivate var overdueAt: UInt64 = 0

  /// Nanoseconds for which a backlog may delay a datagram.
  fileprivate static var maximumDelay: UInt64 { 10_000_000 }

  deinit {
    region?.deinitialize(count: 1)
    region?.deallocate()
  }
}

extension LoopCommon {
  private var datagramCapacity: Int { options.datagramsPerTurn * LoopOptions.maximumDatagramSockets }

  /// Reserves address space for the fullest turn.
  mutating func reserveDatagramArena() throws(ReactorError) {
    guard datagramArena.region == nil else { return }
    let region: MemoryRegion = try MemoryRegion.reserve(options.datagramStride * datagramCapacity, hugePages: false)
    datagramArena.region = .allocate(capacity: 1)
    datagramArena.region!.initialize(to: region)
  }

  /// Reads at most `LoopOptions.datagramsPerTurn` from a socket. Returns the errno that has stopped it, or 0.
  mutating func readDatagrams(_ index: Int) -> Int32 {
    let end: Int = min(datagramArena.used + options.datagramsPerTurn, datagramCapacity)
    while datagramArena.used < end && events.room > 0 {
      let offset: Int = datagramArena.used * options.datagramStride
      let name: UnsafeMutableRawPointer = datagramArena.region!.pointee.base + offset
      let bytes: UnsafeMutableRawPointer = name + DatagramTable.nameCount
      var nameCount: socklen_t = socklen_t(DatagramTable.nameCount)
      // With MSG_TRUNC the result is the datagram's whole length.
      let count: Int = recvfrom(
        datagrams[index].pointee.descriptor, bytes, options.datagramBytes, Int32(MSG_DONTWAIT) | Int32(MSG_TRUNC),
        name.assumingMemoryBound(to: sockaddr.self), &nameCount)
      guard count >= 0 else { return errno }
      datagramArena.used += 1
      let kept: Int = min(count, options.datagramBytes)
      receivedDatagram(index, UnsafePointer(bytes.assumingMemoryBound(to: UInt8.self)), kept, isTruncated: count > kept)
    }
    return 0
  }

  /// Call after each wait. The kernel reports sockets in the order in which they became ready, so a heartbeat could
  /// wait behind thousands of connections. While such a backlog lasts, datagrams are therefore also read out of turn.
  @inline(__always)
  mutating func noteBacklog(_ isBacklogged: Bool) {
    if isBacklogged { readOverdueDatagrams() } else { datagramArena.overdueAt = 0 }
  }

  @inline(never)
  private mutating func readOverdueDatagrams() {
    guard datagrams.used > 0, case let now = Clock.monotonic(), now >= datagramArena.overdueAt else { return }
    guard exchange(&datagramArena.overdueAt, with: now + DatagramArena.maximumDelay) != 0 else { return }
    for index in 0..<datagrams.used where datagrams.find(datagrams.id(index)) != nil { _ = readDatagrams(index) }
  }
}
