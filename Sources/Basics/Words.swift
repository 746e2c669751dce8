import Wire

extension UnsafeRawBufferPointer {
  /// Whether these are exactly the word's bytes.
  @inline(__always)
  package func equals(_ word: StaticString) -> Bool {
    count == word.utf8CodeUnitCount && starts(word)
  }

  /// Whether the bytes begin with the word's.
  @inline(__always)
  package func starts(_ word: StaticString) -> Bool {
    guard count >= word.utf8CodeUnitCount else { return false }
    let start = baseAddress.unsafelyUnwrapped.assumingMemoryBound(to: UInt8.self)
    return Text.equals(start, word.utf8CodeUnitCount, word)
  }

  /// Whether the word's bytes are anywhere in these.
  package func contains(_ word: StaticString) -> Bool {
    (0...Swift.max(0, count - word.utf8CodeUnitCount)).contains {
      UnsafeRawBufferPointer(rebasing: self[$0...]).starts(word)
    }
  }
}
