import Basics
import Wire

/// The position and the statistics of the hand that passes over all logs to evict records.
struct EvictionHand {
  var model = ReuseModel()
  var threshold = EvictionThreshold()
  /// By partition index, and the pages that they take.
  var histories: [AccessHistory]
  var historyPages = 0
  /// Completed passes over all partitions.
  var lap = 0

  /// The index of the partition that it is in, or visits next if `segment` is 0.
  var partition = 0
  var segment: Segment.ID = 0
  /// The offsets that are left to visit in it.
  var offsets: Range<UInt64> = 0..<0
  /// Live bytes of the partition at the start of the visit, and those that are still ahead.
  var totalBytes = 0
  var bytesAhead = 0

  /// The partition to clean behind the hand, and the bytes that were passed since that was last done.
  var cleans: Int?
  var uncleanedBytes = 0
  /// Records that were judged in this lap and in the previous one, and since the model was updated.
  var judged = 0
  var judgedBefore = 0
  var judgedSinceUpdate = 0
  /// `liveBytes` at the end of a lap that found nothing evictable.
  var barrenAt: Int?
  var pace: LapPace
  /// The victims of one step; kept for its capacity.
  var victims: [RecordView] = []

  init(partitions: Int, memory: Int) {
    histories = Array(repeating: AccessHistory(), count: partitions)
    pace = LapPace(memory: memory)
  }
}

extension Store {
  /// One step of eviction. Returns the work done, or 0 if there is nothing to evict.
  ///
  /// - Parameter isForced: memory is needed now, so even records that were just used are evicted.
  mutating func evict(isForced: Bool = false, time: UInt64) -> Int {
    guard !isPassive, partitionTotal > 0 else { return 0 }
    if let index = hand.cleans { return cleanBehindHand(index) }
    if !isReplicated, !isForced, deadBytes * 6 > liveBytes, mayReclaim(time) { return reclaim(time: time) }
    if hand.barrenAt == liveBytes && time &- barrenSince < 100 * Store.barrenFor { return 0 }
    if isReplicated, hand.pace.isPaused(at: time) { return 0 }
    let p = partitions + hand.partition
    if p.pointee.isPassive || p.pointee.head == 0 {
      resizeHistory(pages: 0)
      hand.histories[hand.partition].unseenOffset = 0
      advanceHand(time: time)
      return 64
    }
    if hand.segment == 0 { beginVisit(p) }
    let work = visitSegment(p, isForced: isForced, time: time)
    hand.uncleanedBytes += work
    // In a cluster, evicted records die only when a majority knows; `reclaim` finds them then.
    if !isReplicated, isForced || hand.segment == 0 || hand.uncleanedBytes > 2 * maximumSegment {
      (hand.cleans, hand.uncleanedBytes) = (hand.partition, 0)
    }
    if hand.segment == 0 {
      hand.histories[hand.partition].unseenOffset = hand.offsets.upperBound
      advanceHand(time: time)
    }
    return work
  }

  private mutating func beginVisit(_ p: UnsafeMutablePointer<Partition>) {
    hand.segment = p.pointee.head
    hand.offsets = 0..<p.pointee.nextOffset
    hand.totalBytes = max(1, p.pointee.used - p.pointee.dead)
    hand.bytesAhead = hand.totalBytes
    resizeHistory(pages: hand.histories[hand.partition].wantedPages(keys: p.pointee.count, bytes: hand.totalBytes))
    let history = hand.histories[hand.partition]
    history.beginLap(hand.lap, &hand.model)
  }

  private mutating func advanceHand(time: UInt64) {
    (hand.partition, hand.segment) = ((hand.partition + 1) % partitionTotal, 0)
    if hand.judgedSinceUpdate > min(8192, max(256, count / 4)) {
      hand.model.update()
      hand.judgedSinceUpdate = 0
    }
    guard hand.partition == 0 else { return }
    hand.lap += 1
    hand.pace.endLap(at: time)
    hand.model.decay()
    (hand.barrenAt, barrenSince) = (hand.judged == 0 ? liveBytes : nil, time)
    (hand.judgedBefore, hand.judged) = (hand.judged, 0)
  }

  /// Gives the hand's partition an empty history if it has another size. Without memory it gets none.
  private mutating func resizeHistory(pages count: Int) {
    let old = hand.histories[hand.partition]
    guard count != old.pages else { return }
    if let start = old.entries.baseAddress { pages.free(page(of: start), count: old.pages) }
    var bytes = UnsafeMutableRawBufferPointer(start: nil, count: 0)
    if count > 0, let run = takePages(atLeast: count, preferring: count, for: .copy) {
      bytes = .init(start: address(page: run.lowerBound), count: count << PageAllocator.pageShift)
    }
    hand.histories[hand.partition].entries = bytes.initializeMemory(as: UInt16.self, repeating: 0)
    hand.historyPages += hand.histories[hand.partition].pages - old.pages
  }

  /// Judges the records of the hand's segment, and moves on to the next one. Returns the work done.
  private mutating func visitSegment(_ p: UnsafeMutablePointer<Partition>, isForced: Bool, time: UInt64) -> Int {
    settle(p)
    let segment = segments[Int(hand.segment)]
    var record = self.record(segment.start)
    let end = record.base + Int(segment.used)
    var work = 256
    while record.base < end {
      if hand.offsets.contains(record.offset.rawValue) {
        hand.offsets = record.offset.rawValue + 1..<hand.offsets.upperBound
        if record.isPut, case let hash = record.hash, let slot = slot(p, hash, position(record)) {
          hand.bytesAhead -= record.room
          if isEvictable(record, time: time), judge(record, hash, slot, time: time) || isForced {
            hand.victims.append(record)
          }
        }
      }
      work += min(record.room, 256)
      record = RecordView(record.base + record.room)
    }
    hand.segment = offsetBound(p, hand.segment) < hand.offsets.upperBound ? segment.next : 0
    // These are alive, so the death of one frees no segment that has another.
    while let victim = hand.victims.popLast() {
      balance.debt -= victim.room
      hand.pace.evictedBytes += victim.room
      _ = try? drop(p, slot(p, victim.hash, position(victim))!, victim, kind: .evict, time: time)
    }
    return work
  }

  private func isEvictable(_ record: RecordView, time: UInt64) -> Bool {
    if record.isAppendResult { return evictsByDefault && time > record.time + Limits.guaranteedRetryWindow }
    return !KeyRef.isInternal(record.map) && mayEvict(from: record.map)
  }

  /// Updates a key's history, clears its reference bit, and returns whether to evict it.
  private mutating func judge(_ record: RecordView, _ hash: UInt64, _ slot: UnsafeMutablePointer<Slot>, time: UInt64)
    -> Bool
  {
    let history = hand.histories[hand.partition]
    let wasWritten = history.unseenOffset > 0 && record.offset.rawValue >= history.unseenOffset
    let reads = slot.pointee & TableLayout.referenced != 0 ? 1 : 0
    slot.pointee &= ~TableLayout.referenced
    // The log is in order of writes, so the position in it estimates the time since the write.
    let quarterLaps = max(0, hand.bytesAhead) * 28 / hand.totalBytes
    let laps = wasWritten ? 0 : quarterLaps / 4
    let known = history.find(hash)
    var access = known ?? AccessClass(uses: 1 + reads, idle: reads > 0 ? 0 : laps, age: laps / AccessClass.lapsPerAge)
    if let known, wasWritten || reads > 0 {
      if known.idle > 0 { hand.model.countReuse(of: known) }
      access = AccessClass(uses: known.uses + reads + (wasWritten ? 1 : 0), idle: 0, age: known.age)
    }
    if access != known { history.update(hash, to: access, hand.model) }
    countJudged()
    if wasWritten { hand.pace.writtenBytes += record.room }
    // A new record gets a quarter of a lap for its first read. If its log is too short to tell, it gets a whole one.
    // A lap that evicts little is short, so the newest records get a second one.
    let protectedIdle = quarterLaps == 0 ? 1 : reads > 0 || hand.totalBytes < 64 * record.room ? 0 : -1
    guard access.idle > protectedIdle, !isReplicated || time &- record.time >= hand.pace.minimumAge else {
      hand.threshold.countExempt(bytes: record.room)
      return false
    }
    return hand.threshold.selects(value: hand.model.value(of: access), bytes: record.room)
  }

  private mutating func countJudged() {
    hand.judged += 1
    hand.judgedSinceUpdate += 1
    if hand.judged % (count < 4096 ? 8 : 256) == 1 { hand.threshold.update() }
    // Soon enough to follow the model, but not within one log, whose old end differs from its new one.
    let period = max(64, hand.judgedBefore / 8, 2 * partitions[hand.partition].count)
    if hand.judged % period == 1 { hand.threshold.decay() }
  }

  /// One step of cleaning a partition, as far as the hand has come.
  private mutating func cleanBehindHand(_ index: Int) -> Int {
    let p = partitions + index
    let step = sweep(p, thorough: true)
    guard case .worked(let work) = step else {
      hand.cleans = nil
      if case .finished(let work) = step { return work + 64 }
      return 64
    }
    if hand.partition == index, hand.segment != 0,
      segments[Int(p.pointee.sweepNext)].firstOffset >= hand.offsets.lowerBound
    {
      hand.cleans = nil
    }
    return work
  }
}
