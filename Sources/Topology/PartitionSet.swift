import ServerWire

/// A set of partitions: a bit for each, so that two sets are compared in sixteen steps.
@usableFromInline package struct PartitionSet: Equatable, Sendable {
  @usableFromInline var words = InlineArray<16, UInt64>(repeating: 0)

  /// No partition.
  package init() {}

  package init(_ partitions: some Sequence<Int>) { for partition in partitions { insert(partition) } }

  package init(range: Range<Int>) {
    for index in words.indices {
      let bits: Range<Int> = range.clamped(to: 64 * index..<64 * index + 64)
      words[index] = ~(UInt64.max << bits.count) << (bits.lowerBound % 64)
    }
  }

  /// The number of its partitions.
  package var count: Int { words.indices.reduce(0) { $0 + words[$1].nonzeroBitCount } }

  /// The partitions that are not in another set.
  package func subtracting(_ other: PartitionSet) -> PartitionSet {
    var rest: PartitionSet = self
    for index in words.indices { rest.words[index] &= ~other.words[index] }
    return rest
  }

  /// The partitions that are also in another set.
  package func intersection(_ other: PartitionSet) -> PartitionSet { subtracting(subtracting(other)) }

  /// Visits its partitions in order.
  @inlinable package func visit(_ body: (Int) -> Void) {
    for index in words.indices {
      var word: UInt64 = words[index]
      while word != 0 {
        body(64 &* index &+ word.trailingZeroBitCount)
        word &= word &- 1
      }
    }
  }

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

  @usableFromInline package static func == (a: PartitionSet, b: PartitionSet) -> Bool {
    for index in a.words.indices where a.words[index] != b.words[index] { return false }
    return true
  }

  /// How many of them meet a condition.
  func count(where isMet: (Int) -> Bool) -> Int {
    var count = 0
    visit { if isMet($0) { count += 1 } }
    return count
  }

  /// All partitions that are in both sets.
  package func all(sharedWith other: PartitionSet) -> [Int] {
    var shared: [Int] = []
    intersection(other).visit { shared.append($0) }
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
