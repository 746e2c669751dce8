import ServerWire

/// A set of partitions: a bit for each, so that two sets are compared in sixteen steps.
package struct PartitionSet: Equatable, Sendable {
  fileprivate var words = InlineArray<16, UInt64>(repeating: 0)

  /// No partition.
  package init() {}

  package init(_ partitions: some Sequence<Int>) { for partition in partitions { insert(partition) } }

  /// Its partitions, in order.
  package var elements: [Int] { all(sharedWith: self) }

  /// All of them.
  package static var all: PartitionSet {
    var all = PartitionSet()
    for index in all.words.indices { all.words[index] = .max }
    return all
  }

  /// Adds a partition.
  package mutating func insert(_ partition: Int) { words[partition / 64] |= 1 << UInt64(partition % 64) }
  /// Takes one out.
  package mutating func remove(_ partition: Int) { words[partition / 64] &= ~(1 << UInt64(partition % 64)) }

  /// Whether a partition is in it.
  package func contains(_ partition: Int) -> Bool { words[partition / 64] >> UInt64(partition % 64) & 1 == 1 }

  /// Whether no partition is in it.
  package var isEmpty: Bool {
    for index in words.indices where words[index] != 0 { return false }
    return true
  }
  /// Takes out the lowest one and returns it; nil when none is left.
  package mutating func popFirst() -> Int? {
    for index in words.indices where words[index] != 0 {
      let bit = words[index].trailingZeroBitCount
      words[index] &= words[index] - 1
      return 64 * index + bit
    }
    return nil
  }

  package static func == (a: PartitionSet, b: PartitionSet) -> Bool {
    for index in a.words.indices where a.words[index] != b.words[index] { return false }
    return true
  }

  /// How many of them meet a condition.
  func count(where isMet: (Int) -> Bool) -> Int {
    var count = 0
    for index in words.indices {
      var word = words[index]
      while word != 0 {
        if isMet(64 * index + word.trailingZeroBitCount) { count += 1 }
        word &= word - 1
      }
    }
    return count
  }

  /// All partitions that are in both sets.
  package func all(sharedWith other: PartitionSet) -> [Int] {
    var shared: [Int] = []
    for index in words.indices {
      var word = words[index] & other.words[index]
      while word != 0 {
        shared.append(64 * index + word.trailingZeroBitCount)
        word &= word - 1
      }
    }
    return shared
  }

  /// The lowest partition that is in both sets.
  package func first(sharedWith other: PartitionSet) -> Int? {
    for index in words.indices where words[index] & other.words[index] != 0 {
      return 64 * index + (words[index] & other.words[index]).trailingZeroBitCount
    }
    return nil
  }
}

extension BeaconWriter {
  /// Appends 128 bytes.
  package mutating func partitions(_ set: PartitionSet) { for index in set.words.indices { u64(set.words[index]) } }
}

extension BeaconReader {
  /// Reads what `BeaconWriter.partitions` wrote.
  package mutating func partitions() throws(BeaconError) -> PartitionSet {
    var set = PartitionSet()
    for index in set.words.indices { set.words[index] = try u64() }
    return set
  }
}
