/// A setting that can't be used, with a sentence that names it and what it takes.
package struct SettingError: Error {
  /// The error message.
  package let sentence: String

  package init(sentence: String) {
    self.sentence = sentence
  }
}

/// Normalizes the values of settings, for the server and for commands that read the same variables.
package enum SettingText {
  /// The TLS settings whose values are paths.
  package static let tlsPathNames = ["tls-cert", "tls-key", "tls-client-ca"]
  private static let pathNames = ["config", "cluster-key-file", "token-file", "restore", "data-dir"] + tlsPathNames

  /// A value without what files and templates leave around it: blanks and line ends, and quotes, which Docker's env
  /// files keep. A path and a name may have such characters, so the one loses line ends alone, the other no quotes.
  package static func tidy(_ value: String, _ name: String) -> String {
    let isPath = pathNames.contains(name)
    func isLoose(_ byte: UInt8) -> Bool { byte == 10 || byte == 13 || (!isPath && (byte == 9 || byte == 32)) }
    var text = value.utf8.drop(while: isLoose)
    while let last = text.last, isLoose(last) { text.removeLast() }
    if !isPath, name != "name", name != "cluster", text.count > 1, let mark = text.first, mark == text.last,
      mark == UInt8(ascii: "\"") || mark == UInt8(ascii: "'")
    {
      text = text.dropFirst().dropLast()
    }
    return String(Substring(text))
  }
}
