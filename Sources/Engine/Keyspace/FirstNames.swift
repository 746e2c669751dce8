/// Selects the entries with the lowest names from an unordered scan, in memory that does not depend on its length.
struct FirstNames {
  /// Sorted by name.
  private(set) var entries: [(name: [UInt8], item: [UInt64])] = []
  private let capacity: Int

  /// - Parameter capacity: the number of entries to keep; at least 1.
  init(capacity: Int) { self.capacity = capacity }

  /// Where an entry with this name belongs; nil if it is present, or not among the first.
  func index(for name: UnsafeRawBufferPointer) -> Int? {
    if entries.count == capacity, !precedes(name, entryAt: capacity - 1) { return nil }
    var (low, high): (Int, Int) = (0, entries.count)
    while low < high {
      let middle: Int = (low + high) / 2
      if precedes(name, entryAt: middle) { high = middle } else { low = middle + 1 }
    }
    return low > 0 && entries[low - 1].name.elementsEqual(name) ? nil : low
  }

  /// Adds an entry at its `index(for:)`, and drops the last one if there are too many.
  mutating func insert(_ name: UnsafeRawBufferPointer, _ values: [UInt64], at index: Int) {
    entries.insert((Array(name), values), at: index)
    if entries.count > capacity { entries.removeLast() }
  }

  private func precedes(_ name: UnsafeRawBufferPointer, entryAt index: Int) -> Bool {
    name.lexicographicallyPrecedes(entries[index].name)
  }
}
