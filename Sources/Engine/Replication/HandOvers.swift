/// The partitions that a core hands over, few at a time: nobody writes to one from when its owner stops until the
/// successor has learned that it may begin, and the more move together, the longer that takes for each.
struct HandOvers: ~Copyable {
  /// How many may be under way at a time.
  static var most: Int { 64 }

  private var isUnderWay: [Bool] = []
  private var count = 0
  /// Those that wait for their turn.
  private var waiting = PartitionList()

  init() {}

  init(below count: Int) {
    isUnderWay = [Bool](repeating: false, count: count)
    waiting = PartitionList(below: count)
  }

  var hasRoom: Bool { count < HandOvers.most }

  /// Notes what became of a partition, or is to become of it.
  mutating func note(_ part: Int, isUnderWay: Bool, waits: Bool) {
    if isUnderWay != self.isUnderWay[part] {
      self.isUnderWay[part] = isUnderWay
      count += isUnderWay ? 1 : -1
    }
    if waits { waiting.insert(part) }
  }

  /// The next one that may be handed over; nil if none waits or too many are under way.
  mutating func next() -> Int? { hasRoom && !waiting.isEmpty ? waiting.takeFirst() : nil }
}
