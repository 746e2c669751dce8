import ArgumentParser
import CommandSupport
import TLS

/// The command-line options for TLS.
struct TLSFlags: ParsableArguments {
  @Option(name: .customLong("tls-cert"), help: "A PEM file with the certificate chain. Enables TLS for clients.")
  var certificate: String?
  @Option(name: .customLong("tls-key"), help: "A PEM file with the private key of --tls-cert.")
  var key: String?
  @Option(name: .customLong("tls-client-ca"), help: "Require client certificates from an authority in this PEM file.")
  var clientAuthorities: String?
  @Option(name: .customLong("tls"), help: "required, or optional to also serve plain clients. (default: required)")
  var mode: String?
  @Option(
    name: .customLong("link-tls"),
    help: "TLS between nodes with a cluster key: required, optional or off. (default: required)")
  var linkMode: String?

  /// The given options, by name.
  var pairs: [(String, String?)] {
    [
      ("tls-cert", certificate), ("tls-key", key), ("tls-client-ca", clientAuthorities), ("tls", mode),
      ("link-tls", linkMode),
    ]
  }
}

/// The paths of a node's certificate, private key and client authorities.
struct CertificatePaths {
  /// The content of the files at one moment.
  struct Content: Equatable {
    let identity: TLSContext.Identity
    let clientAuthorities: PEMFile?

    func makeContext() throws(TLSError) -> TLSContext { try .server(identity, clientAuthorities: clientAuthorities) }
  }

  let certificate: String
  let key: String
  let clientAuthorities: String?

  func read() throws(TLSError) -> Content {
    Content(
      identity: .init(chain: try PEMFile(path: certificate), key: try PEMFile(path: key)),
      clientAuthorities: try clientAuthorities.map(PEMFile.init(path:)))
  }
}

/// A node's TLS settings.
struct TLSOptions {
  /// How links to other nodes use TLS. A node with a cluster key accepts encrypted links in every mode.
  enum LinkMode {
    /// Encrypts its own links, and rejects plain ones.
    case required
    /// Encrypts its own links, and accepts plain ones.
    case optional
    case off
  }

  /// The certificate files, and their content at startup; nil without `--tls-cert`.
  private(set) var certificates: (paths: CertificatePaths, content: CertificatePaths.Content, context: TLSContext)?
  /// For links; nil without a cluster key.
  private(set) var linkContext: TLSContext?
  private(set) var rejectsPlainClients = false
  /// These two apply once all members support encrypted links.
  let encryptsLinks: Bool
  let rejectsPlainLinks: Bool
  private(set) var warnings: [String] = []

  static let names = SettingText.tlsPathNames + ["tls", "link-tls"]

  /// Whether any connection may use TLS.
  var isEnabled: Bool { certificates != nil || linkContext != nil }

  /// - Parameter keys: the cluster keys; nil stands for `none`.
  init(_ values: [String: String], keys: [[UInt8]?]) throws(SettingError) {
    let linkMode: LinkMode = try ServerSettings.choice(
      values["link-tls"] ?? "required", "link-tls", [("required", .required), ("optional", .optional), ("off", .off)])
    let isRequired = try ServerSettings.choice(
      values["tls"] ?? "required", "tls", [("required", true), ("optional", false)])
    let secrets = keys.compactMap { $0 }
    encryptsLinks = linkMode != .off && keys[0] != nil
    rejectsPlainLinks = linkMode == .required && secrets.count == keys.count
    if secrets.isEmpty, values["link-tls"] != nil, linkMode != .off {
      throw SettingError(sentence: "--link-tls requires --cluster-key-file.")
    }
    let paths = try Self.paths(values, hasClusterKey: !secrets.isEmpty)
    do throws(TLSError) {
      if !secrets.isEmpty { linkContext = try .sharing(secrets) }
      if linkContext?.usesExcludedCipher == true, encryptsLinks {
        warnings.append("links use \(TLSContext.sharedKeyCipher), although the system's OpenSSL policy excludes it")
      }
      guard let paths else { return }
      let content = try paths.read()
      certificates = (paths, content, try content.makeContext())
    } catch {
      throw SettingError(sentence: "TLS cannot be enabled: \(error).")
    }
    rejectsPlainClients = isRequired
    if secrets.count < keys.count {
      warnings.append("without a cluster key, or with `none` among the keys, anyone can connect as a node without TLS")
    }
    if paths?.clientAuthorities != nil, !isRequired {
      warnings.append("with --tls optional, plain clients are served without a client certificate")
    }
  }

  private static func paths(_ values: [String: String], hasClusterKey: Bool) throws(SettingError) -> CertificatePaths? {
    guard let certificate = values["tls-cert"] else {
      if let name = ["tls-key", "tls-client-ca", "tls"].first(where: { values[$0] != nil }) {
        throw SettingError(sentence: "--\(name) requires --tls-cert.")
      }
      return nil
    }
    guard let key = values["tls-key"] else { throw SettingError(sentence: "--tls-cert requires --tls-key.") }
    guard hasClusterKey || values["tls-client-ca"] == nil else {
      throw SettingError(
        sentence: "--tls-client-ca requires --cluster-key-file: without a key, anyone who reaches the --peer port can "
          + "connect as a node, which needs no certificate.")
    }
    return CertificatePaths(certificate: certificate, key: key, clientAuthorities: values["tls-client-ca"])
  }
}
