/// The sizes at which a store's structures are split. They bound the work of one step; tests shrink them to reach the
/// behaviour of millions of keys with hundreds.
package struct StoreGeometry: Sendable, Equatable {
  /// Pages of the largest chunk of a table; at least 2. 1024 pages hold 55,000 keys, and are rebuilt in about 0.5 ms.
  package var tableChunkPages = 1024
  /// Pages of the largest leaf of a map index. 64 pages hold 4096 entries, and are sorted in about 0.3 ms.
  package var indexLeafPages = 64
  /// Bytes of the largest segment that several records share; at least 4 KiB.
  package var maximumSegment = 256 << 10

  /// What a server uses.
  package static var standard: StoreGeometry { StoreGeometry() }
  /// The smallest sizes.
  package static var tiny: StoreGeometry {
    StoreGeometry(tableChunkPages: 2, indexLeafPages: 1, maximumSegment: 4 << 10)
  }
}
