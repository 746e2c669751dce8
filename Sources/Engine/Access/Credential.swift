import Wire

/// What a connection's client has shown: the header field's value with the token, as it came, and what that permits.
///
/// Clients repeat the field with each request. While its bytes are the same they needn't be looked up again.
package struct Credential {
  /// Empty for the binary protocol, whose clients say it once.
  let text: [UInt8]
  /// What the token permits.
  package var grant: AccessGrant
  /// Whether the text is a cookie's value, and when it expires (milliseconds of the cluster's time).
  var isCookie = false
  var expiry = UInt64.max
  /// The grants of other tokens with which requests of the connection may still be waiting; each at most once.
  var earlier: [AccessGrant] = []

  /// Takes over from the connection's previous credential.
  mutating func succeed(_ previous: Credential) {
    earlier = (previous.earlier + [previous.grant]).filter { !$0.code.isEqual(to: grant.code) }
  }

  /// No request of the connection is waiting.
  mutating func forgetEarlier() { if !earlier.isEmpty { earlier = [] } }

  /// Whether these are the bytes that were looked up.
  func isOf(_ bytes: UnsafeRawBufferPointer) -> Bool {
    text.count == bytes.count && text.withUnsafeBytes { bytesEqual($0.baseAddress!, bytes.baseAddress!, bytes.count) }
  }
}

extension UnsafeMutablePointer where Pointee == Credential {
  static func make(_ value: Credential) -> UnsafeMutablePointer<Credential> {
    let credential = allocate(capacity: 1)
    credential.initialize(to: value)
    return credential
  }

  func free() {
    deinitialize(count: 1)
    deallocate()
  }
}
