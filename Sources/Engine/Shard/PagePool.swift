/// Buffers for outgoing frames. Up to 4 MiB of them are kept, because the allocator would map fresh memory each time.
struct PagePool: ~Copyable {
  private var free: [UnsafeMutableRawPointer] = []
  /// Pages that were taken and not given back.
  private(set) var used: Int = 0

  static var pageBytes: Int { ReplicationPeer.frameCount }
  private static var maximumFree: Int { 64 }

  deinit {
    for page in free { page.deallocate() }
  }

  /// Bytes of all pages, used or not.
  var footprint: Int { (used + free.count) * Self.pageBytes }

  /// Frees the pages that are kept for reuse.
  mutating func releaseFree() {
    while let page = free.popLast() { page.deallocate() }
  }

  mutating func take() -> UnsafeMutableRawPointer {
    used &+= 1
    return free.popLast() ?? UnsafeMutableRawPointer.allocate(byteCount: Self.pageBytes, alignment: 16)
  }

  mutating func give(_ page: UnsafeRawPointer?) {
    guard let page = UnsafeMutableRawPointer(mutating: page) else { return }
    used &-= 1
    if free.count < Self.maximumFree { free.append(page) } else { page.deallocate() }
  }
}
