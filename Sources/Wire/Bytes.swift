import CXXHash

/// Asks the processor to fetch the cache line at `address`. Any address is safe.
@inlinable @inline(__always)
package func prefetch(_ address: UnsafeRawPointer?) { kvd_prefetch(address) }

/// Tells AddressSanitizer, if the program runs under it, that these bytes must not be accessed.
package func sanitizerPoison(_ start: UnsafeRawPointer, count: Int) { kvd_asan_poison(start, count) }

/// Reverts `sanitizerPoison`.
package func sanitizerUnpoison(_ start: UnsafeRawPointer, count: Int) { kvd_asan_unpoison(start, count) }

/// Whether two ranges of `count` bytes are equal. From 4 to 32 bytes, which covers most keys and names, it compares two
/// overlapping pieces and calls no function.
@inlinable @inline(__always)
package func bytesEqual(_ a: UnsafeRawPointer, _ b: UnsafeRawPointer, _ count: Int) -> Bool {
  kvd_equal_short(a, b, count) != 0
}

/// Whether two ranges of `count` bytes, at least 16, are equal.
@inlinable @inline(__always)
package func longBytesEqual(_ a: UnsafePointer<UInt8>, _ b: UnsafePointer<UInt8>, _ count: Int) -> Bool {
  kvd_equal_long(a, b, count) != 0
}

/// Copies `count` bytes between ranges that may overlap only if `count` is over 32. Short copies are overlapping words.
@inlinable @inline(__always)
package func copyBytes(_ target: UnsafeMutableRawPointer, _ source: UnsafeRawPointer, _ count: Int) {
  kvd_copy_short(target, source, count)
}

/// Copies `count` bytes between ranges that don't overlap; up to 128 of them without a call.
@inlinable @inline(always)
package func copyValue(_ target: UnsafeMutableRawPointer, _ source: UnsafeRawPointer, _ count: Int) {
  kvd_copy(target, source, count)
}

/// The eight bytes at `bytes + offset`, whatever their alignment, as a little-endian integer.
@inlinable @inline(__always)
package func word(_ bytes: UnsafeRawPointer, _ offset: Int) -> UInt64 {
  bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
}

/// XXH3_64 of `count` bytes with a seed.
@inlinable @inline(__always)
package func xxh3(_ bytes: UnsafeRawPointer?, count: Int, seed: UInt64) -> UInt64 { kvd_xxh3(bytes, count, seed) }

/// XXH3_64 of bytes that arrive in parts. A trivial handle: `finish` must be called exactly once.
@frozen public struct HashStream {
  @usableFromInline let state: OpaquePointer

  package init(seed: UInt64 = 0) { state = kvd_xxh3_stream_create(seed) }

  /// Takes the next bytes.
  package func update(_ bytes: UnsafeRawPointer, count: Int) { kvd_xxh3_stream_update(state, bytes, count) }

  /// The hash of what was taken so far; more may follow.
  package func digest() -> UInt64 { kvd_xxh3_stream_digest(state) }

  /// The hash of everything taken; frees the state.
  package func finish() -> UInt64 { kvd_xxh3_stream_finish(state) }
}
