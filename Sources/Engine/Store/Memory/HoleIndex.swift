/// Finds the lowest run of free pages of a given length, whatever its alignment (first fit).
///
/// The buddy tree sees only aligned blocks. In a full store, whose segments have all sizes, that leaves a fifth of the
/// pages unusable. This is a bitmap of free pages with a tree of maxima over its words. A leaf is an upper bound on the
/// runs that start in its word; a search that finds it too high corrects it.
struct HoleIndex {
  /// Pages of the longest run that can be searched for.
  static var longest: Int { 512 }

  /// A power of two of words, which grows with the highest free page.
  private var words: [UInt64] = [0]
  /// The root is at 1, and the leaves start at `words.count`.
  private var bounds: [UInt16] = [0, 0]

  /// Notes that pages are free.
  mutating func insert(_ run: Range<Int>) {
    while words.count * 64 <= run.upperBound { grow() }
    _ = words.setBits(run, to: true)
    var start = run.lowerBound
    while start > 0, run.lowerBound - start < Self.longest {
      let free = (~(words[(start - 1) >> 6] << (63 - (start - 1) & 63))).leadingZeroBitCount
      guard free > 0 else { break }
      start -= free
    }
    raiseBound(at: start)
  }

  /// Notes that pages are in use.
  mutating func remove(_ run: Range<Int>) {
    _ = words.setBits(run.clamped(to: 0..<words.count * 64), to: false)
    if run.upperBound < words.count * 64 { raiseBound(at: run.upperBound) }
  }

  /// The lowest free run of at least so many pages, cut off at `longest`.
  mutating func first(atLeast count: Int) -> Range<Int>? {
    while bounds[1] >= count {
      var node = 1
      while node < words.count { node = bounds[2 * node] >= count ? 2 * node : 2 * node + 1 }
      let word = node - words.count
      var (starts, best) = (words[word] & ~(words[word] << 1), 0)
      while starts != 0 {
        let start = word * 64 + starts.trailingZeroBitCount
        let length = length(from: start)
        if length >= count { return start..<start + length }
        (starts, best) = (starts & (starts - 1), max(best, length))
      }
      bounds[node] = UInt16(best)
      while node > 1 {
        node /= 2
        bounds[node] = max(bounds[2 * node], bounds[2 * node + 1])
      }
    }
    return nil
  }

  /// The number of free pages from this one on. The last page of the bitmap is never free.
  private func length(from start: Int) -> Int {
    var end = start
    while end - start < Self.longest {
      let free = (~(words[end >> 6] >> (end & 63))).trailingZeroBitCount
      guard free > 0 else { break }
      end += free
    }
    return min(end - start, Self.longest)
  }

  private mutating func raiseBound(at start: Int) {
    let length = UInt16(length(from: start))
    var node = words.count + start >> 6
    while node > 0, bounds[node] < length {
      bounds[node] = length
      node /= 2
    }
  }

  private mutating func grow() {
    let (count, old) = (words.count, bounds)
    words += repeatElement(0, count: count)
    bounds = [UInt16](repeating: 0, count: 4 * count)
    // The old tree becomes the left half of the new one.
    bounds[1] = old[1]
    for level in 0...count.trailingZeroBitCount {
      bounds.replaceSubrange(2 << level..<3 << level, with: old[1 << level..<2 << level])
    }
  }
}

extension [UInt64] {
  /// Sets or clears a range of bits. Returns how many of them changed.
  mutating func setBits(_ bits: Range<Int>, to isSet: Bool) -> Int {
    var (bit, changed) = (bits.lowerBound, 0)
    while bit < bits.upperBound {
      let count = Swift.min(64 - bit & 63, bits.upperBound - bit)
      let flipped = (UInt64.max >> (64 - count)) << (bit & 63) & (isSet ? ~self[bit >> 6] : self[bit >> 6])
      if flipped != 0 {
        self[bit >> 6] = self[bit >> 6] ^ flipped
        changed += flipped.nonzeroBitCount
      }
      bit += count
    }
    return changed
  }
}
