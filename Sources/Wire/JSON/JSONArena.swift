/// Growable storage that is addressed by 32-bit indices. Unlike an array, it needs no uniqueness check for a write.
struct JSONArena<Element: BitwiseCopyable>: ~Copyable {
  /// Valid until the arena grows.
  private(set) var base: UnsafeMutablePointer<Element>
  private var capacity: Int
  /// Lowering the count frees the newest elements.
  var count: Int32 = 0

  init(capacity: Int) {
    self.capacity = Self.roundUp(max(capacity, 1))
    base = .allocate(capacity: self.capacity)
  }

  /// An arena that allocates nothing until it is used.
  init() {
    capacity = 0
    base = UnsafeMutablePointer(bitPattern: MemoryLayout<Element>.alignment)!
  }

  deinit { if capacity > 0 { base.deallocate() } }

  var byteCount: Int { Int(count) * MemoryLayout<Element>.stride }

  subscript(index: Int32) -> Element {
    unsafeAddress { UnsafePointer(address(index)) }
    unsafeMutableAddress { address(index) }
  }

  /// Adds uninitialized elements, and returns the index of the first one.
  @inline(always)
  mutating func allocate(_ added: Int32) -> Int32 {
    if Int(count + added) > capacity { grow(to: Self.roundUp(2 * Int(count + added) + 32)) }
    count += added
    return count - added
  }

  @discardableResult @inline(always)
  mutating func append(_ element: Element) -> Int32 {
    let index: Int32 = allocate(1)
    self[index] = element
    return index
  }

  /// Returns the index of the first new element.
  @inline(always)
  mutating func append(repeating element: Element, count added: Int32) -> Int32 {
    let index: Int32 = allocate(added)
    (base + Int(index)).initialize(repeating: element, count: Int(added))
    return index
  }

  /// Copies elements between ranges that may overlap.
  mutating func copy(_ length: Int32, from source: Int32, to target: Int32) {
    precondition(max(source, target) + length <= count)
    (base + Int(target)).update(from: base + Int(source), count: Int(length))
  }

  @inline(always)
  private func address(_ index: Int32) -> UnsafeMutablePointer<Element> {
    precondition(UInt32(bitPattern: index) < UInt32(bitPattern: count))
    return base + Int(index)
  }

  /// A large arena reserves 24 MiB at once. Unused pages take no memory, whereas growing holds two copies.
  private static func roundUp(_ capacity: Int) -> Int {
    let stride: Int = MemoryLayout<Element>.stride
    return capacity * stride < 256 << 10 ? capacity : max(capacity, (24 << 20) / stride)
  }

  private mutating func grow(to newCapacity: Int) {
    let grown: UnsafeMutablePointer<Element> = .allocate(capacity: newCapacity)
    grown.initialize(from: base, count: Int(count))
    if capacity > 0 { base.deallocate() }
    (base, capacity) = (grown, newCapacity)
  }
}
