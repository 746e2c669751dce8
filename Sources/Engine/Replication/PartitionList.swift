/// Partitions of a core by their index, each once, in the order in which they came.
///
/// Every replicated write adds to one of these lists, so they avoid the uniqueness checks of arrays.
struct PartitionList: ~Copyable {
  private let parts: UnsafeMutablePointer<Int>
  private let isIn: UnsafeMutablePointer<Bool>
  private let capacity: Int
  private(set) var count = 0

  /// An empty list for partitions below `capacity`.
  init(below capacity: Int = 0) {
    self.capacity = capacity
    parts = .allocate(capacity: capacity)
    isIn = .allocate(capacity: capacity)
    isIn.initialize(repeating: false, count: capacity)
  }

  deinit {
    parts.deallocate()
    isIn.deallocate()
  }

  var isEmpty: Bool { count == 0 }
  /// Whether each is in it once, and it knows which.
  var isSound: Bool { (0..<capacity).count { isIn[$0] } == count && (0..<count).allSatisfy { isIn[parts[$0]] } }

  /// Notes one; whether it is new.
  @discardableResult @inline(__always)
  mutating func insert(_ part: Int) -> Bool {
    precondition(UInt(bitPattern: part) < UInt(bitPattern: capacity), "the partition belongs to another core")
    guard !isIn[part] else { return false }
    (isIn[part], parts[count]) = (true, part)
    count &+= 1
    return true
  }

  /// Takes the first one out; there is one.
  mutating func takeFirst() -> Int {
    precondition(count > 0, "the list is empty")
    let part = parts[0]
    count -= 1
    parts.update(from: parts + 1, count: count)
    isIn[part] = false
    return part
  }

  /// Moves all to the end of `list`.
  mutating func take(into list: inout [Int]) {
    guard count > 0 else { return }
    let all = UnsafeBufferPointer(start: parts, count: exchange(&count, with: 0))
    for part in all { isIn[part] = false }
    list.append(contentsOf: all)
  }
}
