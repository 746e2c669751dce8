import Glibc
import ServerWire
import Wire

/// The file of `--token-file`: a line for each token, with its role, the token, and how the names of its maps begin.
///
///     read   cbXDNpRPgEXjqfwNN1yqHGBqlNkEOKyy
///     write  kH0Zw5wPX0qXZIFdbXbiHtUTdcdOJBvO  shop-  cart-
///
/// People type it: blanks, line ends, byte order marks and empty lines are taken as they come, and `#` begins a
/// comment. No message quotes it, since any word may be a token.
package enum TokenFile {
  /// One line of the file.
  package struct Token {
    /// The secret, its role, and the prefixes of the maps that it is valid for (none for all maps).
    package let text: [UInt8]
    package let role: AccessRole
    package let prefixes: [[UInt8]]
  }

  /// Bytes of a file, and tokens in it, at most.
  package static var maximumCount: Int { 256 << 10 }
  private static var maximumTokens: Int { 1000 }
  private static var tokenCount: ClosedRange<Int> { 16...Greeting.maximumToken }

  /// The words of each line that has any, with its number.
  private static func lines(_ bytes: [UInt8]) -> [(number: Int, words: [[UInt8]])] {
    let plain = bytes.withUnsafeBytes { JSONEncoding(of: $0).decode($0) }
    var lines: [(Int, [[UInt8]])] = []
    // Windows ends lines with two characters.
    for (index, line) in plain.split(separator: 10, omittingEmptySubsequences: false).enumerated() {
      let text = line.prefix { $0 != UInt8(ascii: "#") }
      let words = text.split { $0 == 32 || (9...13).contains($0) }.map { [UInt8]($0) }
      if !words.isEmpty { lines.append((index + 1, words)) }
    }
    return lines
  }

  /// Reads a node's tokens.
  package static func parse(_ bytes: [UInt8]) throws(SettingError) -> [Token] {
    guard bytes.count <= maximumCount else { throw SettingError(sentence: "it is larger than 256 KiB") }
    var tokens: [Token] = []
    var places: [[UInt8]: Int] = [:]
    for (number, words) in lines(bytes) {
      func wrong(_ what: String) -> SettingError { SettingError(sentence: "line \(number) \(what)") }
      guard let role = AccessRole(words[0]), words.count > 1 else {
        throw wrong("is not read TOKEN, write TOKEN or admin TOKEN, optionally followed by name prefixes")
      }
      guard tokenCount.contains(words[1].count) else {
        throw wrong(
          "has a token of \(words[1].count) characters, not \(tokenCount.lowerBound) to \(tokenCount.upperBound); "
            + "generate one with `head -c 24 /dev/urandom | base64`")
      }
      guard words[1].allSatisfy(isOfToken) else {
        throw wrong("has a token with characters other than letters, digits and -._~+/=")
      }
      if let first = places[words[1]] { throw wrong("repeats the token of line \(first)") }
      places[words[1]] = number
      guard let prefixes = prefixes(words[2...]) else {
        throw wrong("has an invalid name prefix after the token")
      }
      tokens.append(Token(text: words[1], role: role, prefixes: prefixes))
    }
    guard !tokens.isEmpty else { throw SettingError(sentence: "it has no token") }
    guard tokens.count <= maximumTokens else {
      throw SettingError(sentence: "it has more than \(maximumTokens) tokens")
    }
    return tokens
  }

  /// The token that a client sends: the only word of the file, or the one of a node's file that permits most.
  static func best(_ bytes: [UInt8]) throws(SettingError) -> [UInt8] {
    let lines = lines(bytes)
    if lines.count == 1, lines[0].words.count == 1 { return lines[0].words[0] }
    // Of a node's own tokens the first will do, of those that are for all maps if there is one.
    let tokens = try parse(bytes)
    let widest = tokens.filter(\.prefixes.isEmpty)
    let candidates = widest.isEmpty ? tokens : widest
    let role = candidates.map(\.role).max()
    return candidates.first { $0.role == role }!.text
  }

  /// Letters, digits and marks of a bearer token (RFC 6750, section 2.1).
  static func isOfToken(_ byte: UInt8) -> Bool { isLetterOrDigit(byte) || "-._~+/=".utf8.contains(byte) }

  private static func isLetterOrDigit(_ byte: UInt8) -> Bool {
    UInt8(ascii: "0")...UInt8(ascii: "9") ~= byte || UInt8(ascii: "a")...UInt8(ascii: "z") ~= byte | 0x20
  }

  /// What follows a token, perhaps as `shop-*`; none for all maps, as after `*`. Nil if it can't begin a name.
  private static func prefixes(_ words: ArraySlice<[UInt8]>) -> [[UInt8]]? {
    var prefixes: [[UInt8]] = []
    for word in words {
      let prefix = word.last == UInt8(ascii: "*") ? word.dropLast() : word[...]
      if prefix.isEmpty { return [] }
      guard isLetterOrDigit(prefix[0]), prefix.allSatisfy({ isLetterOrDigit($0) || "-._".utf8.contains($0) }) else {
        return nil
      }
      prefixes.append([UInt8](prefix))
    }
    return prefixes
  }
}

extension AccessRole {
  fileprivate init?(_ word: [UInt8]) {
    switch String(decoding: word, as: UTF8.self).lowercased() {
    case "read": self = .read
    case "write": self = .write
    case "admin": self = .admin
    default: return nil
    }
  }
}

/// Whether everybody on the machine may read a file.
package func isReadableByAll(_ path: String) -> Bool {
  var status = stat()
  return stat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFREG && status.st_mode & S_IROTH != 0
}
