import Wire

/// How a value is made from a base that the receiver has: the base's prefix, new bytes that alternate with
/// runs of the base, and the base's suffix.
package struct Delta: Equatable {
  /// Where the receiver finds the bytes that are left out.
  package enum Base: Equatable {
    /// The key's current record, which has this offset.
    case stored(Offset)
    /// The value of a put that the receiver has relayed, named as in a GRANT.
    case relayed(session: UInt64, request: UInt64, index: UInt16)
  }

  /// Unchanged bytes between two changes.
  package struct Run: Equatable, Sendable {
    /// Their offset in the base.
    package let source: Int
    /// Their offset in the new value.
    package let target: Int
    /// Their number.
    package let count: Int

    package init(source: Int, target: Int, count: Int) {
      (self.source, self.target, self.count) = (source, target, count)
    }
  }

  /// The value that the unchanged bytes come from.
  package let base: Base
  /// Bytes that are taken from the start and from the end of the base.
  package let prefix: Int
  package let suffix: Int
  /// By ascending target.
  package let runs: [Run]

  /// The most runs in a delta.
  package static var maximumRuns: Int { 15 }

  package init(base: Base, prefix: Int, suffix: Int, runs: [Run] = []) {
    (self.base, self.prefix, self.suffix, self.runs) = (base, prefix, suffix, runs)
  }

  /// Bytes that are taken from the base.
  package var unchangedCount: Int { runs.reduce(prefix + suffix) { $0 + $1.count } }

  /// Whether a base of this length has all of those bytes.
  package func fits(baseCount: Int) -> Bool {
    prefix + suffix <= baseCount && runs.allSatisfy { $0.source + $0.count <= baseCount }
  }

  /// Visits the ranges of the new bytes in a value of this length, each with the run that follows it.
  @inline(__always)
  package func forEachChange(valueCount: Int, _ body: (Range<Int>, Run?) -> Void) {
    var start: Int = prefix
    for run in runs {
      body(start..<run.target, run)
      start = run.target + run.count
    }
    body(start..<valueCount - suffix, nil)
  }

  fileprivate func isOrdered(valueCount: Int) -> Bool {
    var end: Int = prefix
    return runs.allSatisfy { exchange(&end, with: $0.target + $0.count) <= $0.target } && end + suffix <= valueCount
  }

  /// Bytes of the DELTA section for this record.
  package func length(for record: RecordView) -> Int {
    FrameLayout.padded(DeltaSection.headCount + record.length - unchangedCount) + runs.count * DeltaSection.runCount
  }
}

/// A DELTA: an APPEND of one put, without the bytes that its `Delta` takes from the base. See the article on frames.
package struct DeltaSection {
  /// The fields that it shares with an APPEND.
  package let section: SectionView

  fileprivate static var headCount: Int { 72 }
  fileprivate static var runCount: Int { 16 }
  static var relayedFlag: UInt8 { 0x02 }

  package init(_ section: SectionView) { self.section = section }

  /// How to rebuild the value.
  package var delta: Delta {
    let first: UInt64 = section.read(UInt64.self, 40)
    return Delta(
      base: section.flags & Self.relayedFlag == 0
        ? .stored(Offset(first))
        : .relayed(session: first, request: section.read(UInt64.self, 48), index: section.read(UInt16.self, 68)),
      prefix: Int(section.read(UInt32.self, 56)), suffix: Int(section.read(UInt32.self, 60)),
      runs: stride(from: runsStart, to: section.length, by: Self.runCount).map { start in
        Delta.Run(
          source: Int(section.read(UInt32.self, start)), target: Int(section.read(UInt32.self, start + 4)),
          count: Int(section.read(UInt32.self, start + 8)))
      })
  }

  private var runsStart: Int { section.length - Int(section.read(UInt16.self, 70)) * Self.runCount }

  /// The record up to its value.
  package var record: RecordView { RecordView(section.base + Self.headCount) }

  /// The new bytes of all changes.
  package var inserted: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(
      start: record.base + record.valueStart, count: record.value.count - delta.unchangedCount)
  }

  /// The record's checksum can only be verified with the base.
  var isSound: Bool {
    guard section.length >= Self.headCount, section.read(UInt16.self, 70) <= Delta.maximumRuns,
      runsStart >= Self.headCount
    else { return false }
    let start: Int = Int(section.read(UInt32.self, 64))
    guard start <= section.length - Self.headCount,
      let record: RecordView = try? RecordView(
        checkingStart: UnsafeRawBufferPointer(start: self.record.base, count: start))
    else { return false }
    return record.isPut && !record.isContinued && record.keyCount > 0 && record.offset == section.end
      && record.offset >= section.offset
      && record.mayBelong(to: section.partition) && delta.isOrdered(valueCount: record.value.count)
      && delta.length(for: record) == section.length
  }
}

extension SectionWriter {
  /// Adds a DELTA, which covers the offsets from `first` to that of the record.
  package mutating func append(
    _ record: RecordView, as delta: Delta, from first: Offset, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32,
    committed: Offset, isAwaited: Bool
  ) {
    let (flag, name, request, index): (UInt8, UInt64, UInt64, UInt16) =
      switch delta.base {
      case .stored(let offset): (0, offset.rawValue, 0, 0)
      case .relayed(let session, let request, let index): (DeltaSection.relayedFlag, session, request, index)
      }
    let (length, start): (Int, Int) = (delta.length(for: record), record.valueStart)
    let section: UnsafeMutableRawPointer = begin(
      .delta, partition, epoch, stream, flags: flag | (isAwaited ? 0 : SectionLayout.isUnawaited), length: length)
    SectionLayout.store(first.rawValue, at: 16, of: section)
    SectionLayout.store(record.offset.rawValue, at: 24, of: section)
    SectionLayout.store(committed.rawValue, at: 32, of: section)
    SectionLayout.store(name, at: 40, of: section)
    SectionLayout.store(request, at: 48, of: section)
    SectionLayout.store(UInt32(delta.prefix), at: 56, of: section)
    SectionLayout.store(UInt32(delta.suffix), at: 60, of: section)
    SectionLayout.store(UInt32(start), at: 64, of: section)
    SectionLayout.store(index, at: 68, of: section)
    SectionLayout.store(UInt16(delta.runs.count), at: 70, of: section)
    var runStart: Int = length - delta.runs.count * DeltaSection.runCount
    SectionLayout.store(0 as UInt64, at: runStart - 8, of: section)
    (section + DeltaSection.headCount).copyMemory(from: record.base, byteCount: start)
    var end: UnsafeMutableRawPointer = section + DeltaSection.headCount + start
    delta.forEachChange(valueCount: record.value.count) { change, run in
      end.copyMemory(from: record.base + start + change.lowerBound, byteCount: change.count)
      end += change.count
      guard let run else { return }
      for field in [run.source, run.target, run.count, 0] {
        SectionLayout.store(UInt32(field), at: runStart, of: section)
        runStart += 4
      }
    }
  }
}
