import ArgumentParser
import CommandSupport
import Engine
import Reactor
import ServerWire
import Wire

/// The command line's words about who may do what.
struct AccessFlags: ParsableArguments {
  @Option(name: .customLong("token-file"), help: "File of client tokens. (default: no token is required)")
  var tokenFile: String?
  @Option(
    name: .customLong("allow-origin"), help: "Origin that may write, such as https://app.example.com; repeatable.")
  var allowOrigin: [String] = []

  /// The words that were given, by name.
  var pairs: [(String, String?)] {
    [("token-file", tokenFile), ("allow-origin", allowOrigin.isEmpty ? nil : allowOrigin.joined(separator: ","))]
  }
}

/// Who may do what on a node.
struct AccessOptions {
  /// Where the tokens are; nil if everybody may do everything.
  let tokenFile: String?
  /// What the file had.
  let content: [UInt8]
  /// Pages of other origins that may write.
  let origins: [[UInt8]]
  /// What the node begins with.
  let table: AccessTable
  /// What the operator should know, a sentence each.
  private(set) var warnings: [String] = []
  /// Makes codes of tokens; only this process can.
  private let hash: BeaconKey
  /// The token with which the node saves and restores snapshots, whatever the file permits. Only this process knows it.
  let ownToken: [UInt8]

  static let names = ["token-file", "allow-origin"]

  init(_ values: [String: String], keys: [[UInt8]?]) throws(SettingError) {
    var random = SystemRandomNumberGenerator()
    hash = BeaconKey(secret: (0..<32).map { _ in random.next() })
    ownToken = (0..<48).map { _ in UInt8(ascii: "a") + UInt8.random(in: 0..<26, using: &random) }
    origins = try AccessOptions.origins(values["allow-origin"] ?? "")
    tokenFile = values["token-file"]
    guard let tokenFile else {
      content = []
      table = AccessTable(origins: origins)
      if origins.contains(Array("*".utf8)) {
        warnings.append("with --allow-origin * and no --token-file, any web page opened on this network can write")
      }
      return
    }
    guard keys.contains(where: { $0 != nil }) else {
      throw SettingError(
        sentence: "--token-file requires --cluster-key-file: without a key, anyone who can reach the --peer port "
          + "can connect as a node, which needs no token.")
    }
    guard let content = readFile(tokenFile, limit: TokenFile.maximumCount + 1) else {
      throw SettingError(sentence: "--token-file: the file \"\(tokenFile)\" can't be read.")
    }
    self.content = content
    do {
      table = AccessTable(
        try AccessTable.Token.parse(content) + [.init(text: ownToken, role: .admin)], hash: hash, origins: origins)
    } catch {
      throw SettingError(sentence: "--token-file: \"\(tokenFile)\": \(error.sentence).")
    }
    if keys.contains(where: { $0 == nil }) {
      warnings.append(
        "while --cluster-key-file accepts none, anyone who can reach the --peer port can connect as a "
          + "node, which needs no token")
    }
    if isReadableByAll(tokenFile) {
      warnings.append("the --token-file is world-readable: restrict it with chmod 600")
    }
  }

  /// The same options with what the file has now.
  func table(_ content: [UInt8]) throws(SettingError) -> AccessTable {
    AccessTable(
      try AccessTable.Token.parse(content) + [.init(text: ownToken, role: .admin)], hash: hash, origins: origins)
  }

  /// Origins as browsers write them: scheme and host in small letters, and no port if it is the scheme's own.
  private static func origins(_ text: String) throws(SettingError) -> [[UInt8]] {
    var origins: [[UInt8]] = []
    for word in text.split(whereSeparator: { $0 == "," || $0.isWhitespace }) {
      var origin = word.lowercased()
      if origin.hasSuffix("/") { origin.removeLast() }
      for (scheme, port) in [("http://", ":80"), ("https://", ":443")]
      where origin.hasPrefix(scheme) && origin.hasSuffix(port) {
        origin.removeLast(port.count)
      }
      let parts = origin.split(separator: "/", omittingEmptySubsequences: false)
      let isAddress = parts.count == 3 && parts[0].hasSuffix(":") && parts[1].isEmpty && !parts[2].isEmpty
      guard isAddress || ["*", "null"].contains(origin) else {
        throw SettingError(
          sentence: "--allow-origin takes an origin, such as https://app.example.com, "
            + "not \"\(word)\".")
      }
      origins.append(Array(origin.utf8))
    }
    return origins
  }
}

extension AccessTable.Token {
  /// Parses a token file, and derives each token's session key.
  fileprivate static func parse(_ content: [UInt8]) throws(SettingError) -> [AccessTable.Token] {
    try TokenFile.parse(content).map {
      AccessTable.Token(text: $0.text, role: $0.role, prefixes: $0.prefixes, sessionKey: BeaconKey(secret: $0.text))
    }
  }
}
