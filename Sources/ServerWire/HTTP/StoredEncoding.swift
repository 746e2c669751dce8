import Wire

/// A value's `Content-Encoding` is stored as a last parameter of its content type. So frames, snapshots and exports
/// carry it without a change of their formats.
package enum StoredEncoding {
  /// What precedes the encoding.
  package static var parameter: StaticString { ";kvd-encoding=" }

  /// Divides a stored content type; nil if it has no encoding.
  package static func split(_ text: UnsafeRawBufferPointer) -> (
    type: UnsafeRawBufferPointer, encoding: UnsafeRawBufferPointer
  )? {
    let mark: UnsafeRawBufferPointer = UnsafeRawBufferPointer(
      start: parameter.utf8Start, count: parameter.utf8CodeUnitCount)
    guard let start: Int = text.lastIndex(of: mark[0]), text[start...].starts(with: mark) else { return nil }
    return (.init(rebasing: text[..<start]), .init(rebasing: text[(start + mark.count)...]))
  }
}

extension RecordContentType {
  /// Whether the value has a `StoredEncoding`.
  package var isEncoded: Bool {
    literalCount > 0 && StoredEncoding.split(UnsafeRawBufferPointer(start: literal, count: Int(literalCount))) != nil
  }
}
