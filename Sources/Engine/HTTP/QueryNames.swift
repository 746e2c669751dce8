/// The parameters of a query so far. One that is repeated with another value would make their order matter.
struct QueryNames {
  private typealias Pair = (name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)

  private let pairs: UnsafeMutablePointer<Pair>
  private var count = 0

  /// More than any resource knows.
  private static var capacity: Int { 24 }

  init(scratch: inout Scratch) {
    pairs = scratch.take(Self.capacity * MemoryLayout<Pair>.stride).bindMemory(to: Pair.self, capacity: Self.capacity)
  }

  /// Records a parameter. Returns false if it had another value before.
  mutating func add(_ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
    for index in 0..<count where pairs[index].name.elementsEqual(name) {
      return pairs[index].value.elementsEqual(value)
    }
    guard count < Self.capacity else { return true }
    (pairs + count).initialize(to: (name, value))
    count += 1
    return true
  }
}
