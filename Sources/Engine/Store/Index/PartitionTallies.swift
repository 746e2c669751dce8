/// One map's keys and bytes in each of a store's partitions. A trivial handle; `MapCounts` owns it.
///
/// A sparse block of partitions stores only the tallies that were used, so thousands of small maps take little memory.
struct PartitionTallies {
  struct Tally {
    var keys: UInt32 = 0
    /// The size of the records, in units of eight bytes.
    var words: UInt32 = 0
  }

  private struct Block {
    /// One bit for each partition that has a tally.
    var mask: UInt64 = 0
    var tallies: UnsafeMutablePointer<Tally>?

    @inline(__always) func find(_ index: Int) -> UnsafeMutablePointer<Tally>? {
      if mask == .max { return tallies.unsafelyUnwrapped + index }
      return mask &>> index & 1 == 0 ? nil : tallies! + (mask & (1 &<< index &- 1)).nonzeroBitCount
    }
  }

  private static var blockLength: Int { UInt64.bitWidth }
  /// A complete block is faster, so all are complete while the tallies take less than this.
  private static var smallFootprint: Int { 256 << 10 }

  private let blocks: UnsafeMutableBufferPointer<Block>
  /// Bytes that the tallies of all maps take.
  private let footprint: UnsafeMutablePointer<Int>

  init(partitions: Int, footprint: UnsafeMutablePointer<Int>) {
    blocks = .allocate(capacity: (partitions + Self.blockLength - 1) / Self.blockLength)
    blocks.initialize(repeating: Block())
    self.footprint = footprint
    footprint.pointee += blocks.count * MemoryLayout<Block>.stride
  }

  func deallocate() {
    for block in blocks { block.tallies?.deallocate() }
    blocks.deallocate()
  }

  subscript(partition: Int) -> Tally {
    @inline(__always) get { find(partition)?.pointee ?? Tally() }
    @inline(__always) nonmutating set {
      if let tally: UnsafeMutablePointer<Tally> = find(partition) {
        tally.pointee = newValue
      } else if newValue.keys > 0 || newValue.words > 0 {
        insert(newValue, at: partition)
      }
    }
  }

  @inline(__always) private func find(_ partition: Int) -> UnsafeMutablePointer<Tally>? {
    blocks[partition / Self.blockLength].find(partition % Self.blockLength)
  }

  @inline(never)
  private func insert(_ tally: Tally, at partition: Int) {
    let old: Block = blocks[partition / Self.blockLength]
    let isComplete: Bool = footprint.pointee < Self.smallFootprint || old.mask.nonzeroBitCount >= Self.blockLength / 2
    let mask: UInt64 = isComplete ? .max : old.mask | 1 << (partition % Self.blockLength)
    let new: Block = Block(mask: mask, tallies: .allocate(capacity: mask.nonzeroBitCount))
    for index in 0..<Self.blockLength { new.find(index)?.initialize(to: old.find(index)?.pointee ?? Tally()) }
    new.find(partition % Self.blockLength)!.pointee = tally
    old.tallies?.deallocate()
    blocks[partition / Self.blockLength] = new
    footprint.pointee += (mask ^ old.mask).nonzeroBitCount * MemoryLayout<Tally>.stride
  }
}
