/// Percent-encoding (RFC 3986).
package enum URLText {
  /// Percent-encodes what a path can't hold, or a word of a query; slashes stay.
  package static func encode(_ key: String, inQuery: Bool = false) -> String {
    let letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
    let plain = Swift.Set((letters + "0123456789-._~/:@!$'()*," + (inQuery ? "" : "&+;=")).utf8)
    return encode(key.utf8) { plain.contains($0) }
  }

  /// Percent-encodes all bytes but the plain ones.
  package static func encode(_ bytes: some Sequence<UInt8>, isPlain: (UInt8) -> Bool) -> String {
    let digits = Array("0123456789ABCDEF".utf8)
    var encoded: [UInt8] = []
    for byte in bytes {
      if isPlain(byte) {
        encoded.append(byte)
      } else {
        encoded += [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
      }
    }
    return String(decoding: encoded, as: UTF8.self)
  }
}
