import ServerWire
import Wire

/// Sections of a REPLICATE frame that are prefetched together and then applied.
///
/// Applying one follows several dependent loads. Each stage starts one of them for the whole group, so that their cache
/// misses overlap.
struct SectionGroup: ~Copyable {
  struct Entry {
    let section: SectionView
    /// The RESULT that directly precedes it. A write's result needs no prefetching apart from its record's.
    let result: SectionView?
    fileprivate let partition: UnsafeMutablePointer<Partition>
    /// For the first records of an APPEND, in their order.
    fileprivate(set) var prefetched = UnsafeBufferPointer<RecordFetch>(start: nil, count: 0)
  }

  private static var capacity: Int { 32 }
  /// The most records that are prefetched, of a section and of the group.
  private static var recordsPerSection: Int { 8 }
  private static var recordCapacity: Int { capacity * recordsPerSection }

  private let slots = UnsafeMutablePointer<Entry>.allocate(capacity: capacity)
  private let records = UnsafeMutablePointer<RecordFetch>.allocate(capacity: recordCapacity)
  /// The positions of the records that the sections' commits free.
  private let victims = UnsafeMutablePointer<UInt64>.allocate(capacity: recordCapacity)
  private var count = 0

  deinit {
    slots.deallocate()
    records.deallocate()
    victims.deallocate()
  }

  /// Valid until `removeAll`.
  var entries: UnsafeBufferPointer<Entry> { UnsafeBufferPointer(start: slots, count: count) }
  var isFull: Bool { count == Self.capacity }

  mutating func removeAll() { count = 0 }

  /// Adds a section of one of the store's partitions, and runs its first stage.
  @inline(__always)
  mutating func append(_ section: SectionView, after result: SectionView?, _ store: borrowing Store) {
    precondition(!isFull, "too many sections")
    (slots + count).initialize(
      to: Entry(section: section, result: result, partition: store.prefetchReplicated(section.partition)))
    count &+= 1
  }

  /// Runs the other stages. `fetchFollowers` is called for each section that is addressed to an owner.
  @inline(__always)
  func prefetch(_ store: borrowing Store, fetchFollowers: (PartitionID) -> Void) {
    guard count > 1 else { return }
    var end = records
    for index in 0..<count {
      let (section, partition) = (slots[index].section, slots[index].partition)
      partition.pointee.victims.prefetch(partition.pointee.committed &+ 1)
      guard section.isAppend else {
        fetchFollowers(section.partition)
        continue
      }
      let (first, sectionEnd) = (end, section.base + section.length)
      var record = section.record
      while record.base < sectionEnd, end < first + Self.recordsPerSection {
        store.beginPrefetch(of: record, in: partition, end)
        (record, end) = (RecordView(record.base + record.room), end + 1)
      }
      slots[index].prefetched = UnsafeBufferPointer(start: first, count: end - first)
    }
    let recordCount = end - records
    for index in 0..<recordCount { store.continuePrefetch(records + index) }
    var victimsEnd = victims
    for index in 0..<count {
      let section = slots[index].section
      let committed = section.isAppend ? section.committed : section.isAcknowledgement ? section.offset : .none
      victimsEnd = store.prefetchVictims(
        of: slots[index].partition, upTo: committed, limit: Self.recordsPerSection, victimsEnd)
    }
    for index in 0..<recordCount { store.prefetchSegment(records[index].fetch.position) }
    for index in 0..<victimsEnd - victims { store.prefetchSegment(victims[index]) }
  }
}
