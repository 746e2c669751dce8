import Wire

/// The value of the dashboard's cookie: an expiry, and a code that authenticates it under a token.
///
/// Browsers send a cookie to every port of a host (RFC 6265, section 8.5), so it must not reveal the token. Every node
/// that has the token can verify it.
package struct Session {
  /// In milliseconds of the cluster's time.
  let expiry: UInt64
  private let code: BeaconCode

  /// Milliseconds for which a session is valid.
  static var lifetime: UInt64 { 12 * 3_600_000 }

  package init(key: BeaconKey, now: UInt64) {
    expiry = now + Self.lifetime
    code = Self.code(expiry, key)
  }

  /// Nil for anything but what `text` returns. No token has a colon.
  init?(_ text: UnsafeRawBufferPointer) {
    let parts = String(decoding: text, as: UTF8.self).split(separator: ":").map { UInt64($0, radix: 16) }
    guard parts.count == 3, let expiry = parts[0], let first = parts[1], let last = parts[2] else { return nil }
    self.expiry = expiry
    code = BeaconCode(first: first, last: last)
  }

  /// The cookie's value.
  package var text: String { [expiry, code.first, code.last].map { String($0, radix: 16) }.joined(separator: ":") }

  /// Whether it was made with this key.
  func isSigned(by key: BeaconKey) -> Bool { code.isEqual(to: Self.code(expiry, key)) }

  private static func code(_ expiry: UInt64, _ key: BeaconKey) -> BeaconCode {
    Array("kvd session until \(expiry)".utf8).withUnsafeBytes { key.code($0) }
  }
}
