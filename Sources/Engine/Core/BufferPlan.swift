import Basics

/// The sizes of buffers that exist once per core or pair of cores. Their sum follows `--memory`, not the core count.
package struct BufferPlan {
  /// Bytes of a mailbox that are in regular use, and bytes that an empty outbox keeps.
  package let mailBytes: Int
  /// Bytes of a loop's full-sized receive buffers.
  package let receiveBytes: Int
  /// Heap blocks from this size on go back to the kernel when they are freed. A thread retains twice as much.
  package let largeBlockBytes: Int

  package init(memory: Int, _ layout: CoreLayout) {
    // Nearly all mail is to or from a shard.
    mailBytes = max(8 << 10, memory / 128 / (2 * layout.shards * layout.cores))
    receiveBytes = (1 << 20 + memory / 128) / layout.cores
    largeBlockBytes = min(2 << 20, max(128 << 10, memory / 128 / layout.cores))
  }
}
