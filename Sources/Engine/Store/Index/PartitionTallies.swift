/// One map's keys and bytes in each of a store's partitions. A trivial handle; `MapCounts` owns it.
///
/// Blocks of partitions are allocated on first use, so thousands of small maps take little memory.
struct PartitionTallies {
  struct Tally {
    var keys: UInt32 = 0
    /// The size of the records, in units of eight bytes.
    var words: UInt32 = 0
  }

  private static var blockLength: Int { 32 }

  private let blocks: UnsafeMutableBufferPointer<UnsafeMutablePointer<Tally>?>
  /// Bytes that the tallies of all maps take.
  private let footprint: UnsafeMutablePointer<Int>

  init(partitions: Int, footprint: UnsafeMutablePointer<Int>) {
    blocks = .allocate(capacity: (partitions + Self.blockLength - 1) / Self.blockLength)
    blocks.initialize(repeating: nil)
    self.footprint = footprint
    footprint.pointee += blocks.count * MemoryLayout<UnsafeRawPointer>.stride
  }

  func deallocate() {
    for block in blocks { block?.deallocate() }
    blocks.deallocate()
  }

  subscript(partition: Int) -> Tally {
    @inline(__always) get { blocks[partition / Self.blockLength]?[partition % Self.blockLength] ?? Tally() }
    @inline(__always) nonmutating set {
      if let block = blocks[partition / Self.blockLength] {
        block[partition % Self.blockLength] = newValue
      } else if newValue.keys > 0 || newValue.words > 0 {
        makeBlock(partition / Self.blockLength)[partition % Self.blockLength] = newValue
      }
    }
  }

  @inline(never)
  private func makeBlock(_ index: Int) -> UnsafeMutablePointer<Tally> {
    let block: UnsafeMutablePointer<Tally> = .allocate(capacity: Self.blockLength)
    block.initialize(repeating: Tally(), count: Self.blockLength)
    blocks[index] = block
    footprint.pointee += Self.blockLength * MemoryLayout<Tally>.stride
    return block
  }
}
