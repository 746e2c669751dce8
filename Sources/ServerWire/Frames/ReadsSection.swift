import Wire

// A READS section has the tags of keys, u32 each. If their number is odd, the last one is repeated.
extension SectionView {
  /// Of READS: the number of tags.
  package var tagCount: Int { (length - SectionLayout.headCount) / 4 }

  /// Of READS: the low 27 bits of a key's hash; `index` is below `tagCount`.
  package func tag(_ index: Int) -> UInt32 { read(UInt32.self, SectionLayout.headCount + 4 * index) }
}

extension SectionWriter {
  /// A READS with at least one tag.
  package mutating func reads(_ partition: PartitionID, tags: [UInt32]) {
    let bytes = FrameLayout.padded(4 * tags.count)
    let section = begin(.reads, partition, Epoch(0), 0, length: SectionLayout.headCount + bytes)
    for index in 0..<bytes / 4 {
      SectionLayout.store(tags[min(index, tags.count - 1)], at: SectionLayout.headCount + 4 * index, of: section)
    }
  }
}
