import ServerWire
import Wire

extension Delta {
  /// Compares a record's value with the value that it replaces.
  init(from old: RecordView, to new: RecordView) { self.init(from: old.value, at: old.offset, to: new.value) }

  init(from old: UnsafeRawBufferPointer, at offset: Offset, to new: UnsafeRawBufferPointer) {
    var values: ValuePair = ValuePair(old: old, new: new)
    let common: Int = min(old.count, new.count)
    let prefix: Int = values.matchForwards(0, 0, atMost: common)
    let suffix: Int = values.matchBackwards(old.count, new.count, atMost: common - prefix)
    values.findRuns(prefix..<old.count - suffix, prefix..<new.count - suffix)
    self.init(
      base: .stored(offset), prefix: prefix, suffix: suffix, runs: values.runs.sorted { $0.target < $1.target })
  }
}

/// Finds what two values have in common, in time that is linear in their length.
private struct ValuePair {
  private typealias Block = SIMD8<UInt64>

  let old: UnsafeRawBufferPointer
  let new: UnsafeRawBufferPointer
  var runs: [Delta.Run] = []

  private static var blockBytes: Int { MemoryLayout<Block>.size }
  /// How far earlier changes may have moved a run.
  private static var maximumShift: Int { 2048 }

  /// Adds runs that lie between the changes at the ends of two ranges.
  mutating func findRuns(_ source: Range<Int>, _ target: Range<Int>) {
    guard runs.count < Delta.maximumRuns, min(source.count, target.count) >= 4 * Self.blockBytes,
      // A block may contain a change, so it tries three.
      let (from, to): (Int, Int) = [2, 1, 3].lazy.compactMap({ [self] in findBlock(at: $0, source, target) }).first
    else { return }
    let before: Int = matchBackwards(from, to, atMost: min(from - source.lowerBound, to - target.lowerBound))
    let after: Int = matchForwards(from, to, atMost: min(source.upperBound - from, target.upperBound - to))
    runs.append(Delta.Run(source: from - before, target: to - before, count: before + after))
    findRuns(source.lowerBound..<from - before, target.lowerBound..<to - before)
    findRuns(from + after..<source.upperBound, to + after..<target.upperBound)
  }

  /// The positions in both values of the block at a quarter of the source. The nearest match suits repetitive text.
  private func findBlock(at quarter: Int, _ source: Range<Int>, _ target: Range<Int>) -> (Int, Int)? {
    let distance: Int = source.count * quarter / 4
    for step in 0...2 * Self.maximumShift {
      let to: Int = target.lowerBound + distance + (step & 1 == 0 ? step / 2 : -(step + 1) / 2)
      if to >= target.lowerBound, to + Self.blockBytes <= target.upperBound, isSame(source.lowerBound + distance, to) {
        return (source.lowerBound + distance, to)
      }
    }
    return nil
  }

  /// The number of equal bytes from two positions on.
  func matchForwards(_ from: Int, _ to: Int, atMost limit: Int) -> Int {
    var count: Int = 0
    while count + Self.blockBytes <= limit, isSame(from + count, to + count) { count += Self.blockBytes }
    while count < limit, old[from + count] == new[to + count] { count += 1 }
    return count
  }

  /// The number of equal bytes before two positions.
  func matchBackwards(_ from: Int, _ to: Int, atMost limit: Int) -> Int {
    var count: Int = 0
    while count + Self.blockBytes <= limit, isSame(from - count - Self.blockBytes, to - count - Self.blockBytes) {
      count += Self.blockBytes
    }
    while count < limit, old[from - count - 1] == new[to - count - 1] { count += 1 }
    return count
  }

  @inline(__always)
  private func isSame(_ from: Int, _ to: Int) -> Bool {
    (old.loadUnaligned(fromByteOffset: from, as: Block.self) ^ new.loadUnaligned(fromByteOffset: to, as: Block.self))
      == .zero
  }
}
