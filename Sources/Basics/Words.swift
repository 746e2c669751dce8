import Wire

extension UnsafeRawBufferPointer {
  /// Whether these are exactly the word's bytes.
  package func equals(_ word: StaticString) -> Bool {
    count == word.utf8CodeUnitCount && starts(word)
  }

  /// Whether the bytes begin with the word's.
  package func starts(_ word: StaticString) -> Bool {
    guard count >= word.utf8CodeUnitCount else { return false }
    return bytesEqual(baseAddress.unsafelyUnwrapped, word.utf8Start, word.utf8CodeUnitCount)
  }

  /// Whether the word's bytes are anywhere in these.
  package func contains(_ word: StaticString) -> Bool {
    (0...Swift.max(0, count - word.utf8CodeUnitCount)).contains {
      UnsafeRawBufferPointer(rebasing: self[$0...]).starts(word)
    }
  }
}
