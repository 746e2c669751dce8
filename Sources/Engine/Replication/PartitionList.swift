/// Partitions of a core by their index, each once, in the order in which they came.
///
/// Every replicated write adds to several of these lists, so they avoid the uniqueness checks of arrays.
struct PartitionList: ~Copyable {
  private let parts: UnsafeMutablePointer<Int>
  private let isIn: UnsafeMutablePointer<Bool>
  private let capacity: Int
  private(set) var count = 0

  /// A list for partitions below `capacity`; with all of them in it if `isFull`.
  init(below capacity: Int = 0, isFull: Bool = false) {
    self.capacity = capacity
    parts = .allocate(capacity: capacity)
    isIn = .allocate(capacity: capacity)
    isIn.initialize(repeating: false, count: capacity)
    for part in 0..<capacity where isFull { insert(part) }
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

  /// The same in ascending order.
  mutating func takeSorted(into list: inout [Int]) {
    var (part, position) = (0, 0)
    while position < count {
      parts[position] = part
      position &+= isIn[part] ? 1 : 0
      part &+= 1
    }
    take(into: &list)
  }

  /// Moves those of one of `classes` classes, to which every `classes`th partition belongs, to another list.
  @inline(__always)
  mutating func move(to other: inout PartitionList, class number: Int, of classes: Int) {
    for position in 0..<exchange(&count, with: 0) {
      let part = parts[position]
      if part % classes == number {
        isIn[part] = false
        other.insert(part)
      } else {
        parts[count] = part
        count &+= 1
      }
    }
  }
}
