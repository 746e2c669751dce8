import ArgumentParser
import Glibc
import KVClientCore
import Reactor

/// The options of every command that connects to a node.
package struct NodeOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Node to connect to: host, host:port or URL. (default: KVD_NODE, KVD_HTTP or 127.0.0.1:3000)",
      valueName: "address"))
  /// The value of `--node`.
  package var node: String?
  @OptionGroup var token: TokenFlags

  package init() {}

  /// The selected node.
  ///
  /// - Parameter alternative: the value of an older argument that also names the node.
  package func address(or alternative: String? = nil) throws -> NodeAddress {
    if let node, let alternative, node != alternative {
      throw ValidationError("Two nodes were specified: \"\(alternative)\" and --node \"\(node)\".")
    }
    if let text = node ?? alternative { return try NodeAddress(text) }
    return try NodeAddress(variable: NodeAddress.variable) ?? NodeAddress(variable: "KVD_HTTP") ?? .local
  }

  /// The node that holds the keys, and to which the token belongs. Nil if none is selected and none runs at the default
  /// address, so that only a URL can name one.
  package func homeAddress() throws -> NodeAddress? {
    if let selected = try explicitAddress() ?? NodeAddress(variable: "KVD_HTTP") { return selected }
    do {
      // Port 3000 is also popular with web applications.
      let response = try NodeAddress.local.target("/livez").request("GET", patience: 2, sendsToken: false)
      return response.status == 503 || response.body.elementsEqual("ok\n".utf8) ? .local : nil
    } catch {
      return (error as? ReactorError)?.errno == ECONNREFUSED ? nil : .local
    }
  }

  /// The node that was selected by `--node` or `KVD_NODE`, if any.
  package func explicitAddress() throws(ClientFailure) -> NodeAddress? {
    if let node { return try NodeAddress(node) }
    return try NodeAddress(variable: NodeAddress.variable)
  }
}

/// The address of a node's HTTP port.
package struct NodeAddress: CustomStringConvertible {
  /// The environment variable that selects a node.
  package static let variable = "KVD_NODE"
  package static let local = NodeAddress(authority: "127.0.0.1:3000")

  /// `host:port`.
  package let authority: String
  package let usesTLS: Bool

  package init(authority: String, usesTLS: Bool = false) {
    self.authority = authority
    self.usesTLS = usesTLS
  }

  /// Parses `host`, `port`, `host:port` or a URL, whose path is ignored. The default port is 3000, or that of the URL's
  /// scheme.
  package init(_ text: String, source: String = "node address") throws(ClientFailure) {
    let invalid = ClientFailure(
      description: "invalid \(source) \"\(text)\": expected host, host:port, or a URL with http:// or https://.")
    var rest = text[...]
    var port = "3000"
    usesTLS = text.lowercased().hasPrefix("https://")
    if usesTLS || text.lowercased().hasPrefix("http://") {
      (rest, port) = (text.dropFirst(usesTLS ? 8 : 7), usesTLS ? "443" : "80")
    } else if text.contains("://") {
      throw invalid
    }
    var host = String(rest.prefix { $0 != "/" })
    guard !host.isEmpty, host.utf8.allSatisfy({ $0 > 32 && $0 < 127 }) else { throw invalid }
    if UInt16(host) != nil {
      (host, port) = ("", host)
    } else if host.first != "[", host.count(where: { $0 == ":" }) > 1 {
      host = "[\(host)]"
    } else if host.last != "]", let colon = host.lastIndex(of: ":") {
      (host, port) = (String(host[..<colon]), String(host[colon...].dropFirst()))
    }
    guard UInt16(port) != nil else { throw invalid }
    // KVD_HTTP is also the address that a node listens on.
    authority = "\(host.isEmpty || host == "0.0.0.0" ? "127.0.0.1" : host):\(port)"
  }

  /// Returns nil if the environment variable is unset or empty.
  init?(variable: String) throws(ClientFailure) {
    let text = SettingText.tidy(getenv(variable).map { String(cString: $0) } ?? "", "http")
    guard !text.isEmpty else { return nil }
    try self.init(text, source: variable)
  }

  /// The URL without a path.
  package var url: String { (usesTLS ? "https://" : "http://") + authority }
  package var description: String { usesTLS ? url : authority }

  /// Another node of the same cluster, reached with the same scheme.
  package func member(at authority: String) -> NodeAddress { NodeAddress(authority: authority, usesTLS: usesTLS) }

  /// Whether a URL has this node's host and port, and uses TLS if this address does. Names are not resolved: whoever
  /// chose the URL may also control its DNS records.
  package func isOrigin(of target: Target) -> Bool {
    func normalized(_ authority: String) -> String {
      let text = authority.lowercased()
      let alias = ["localhost:", "[::1]:", "[::]:"].first(where: text.hasPrefix)
      return alias.map { "127.0.0.1:" + text.dropFirst($0.count) } ?? text
    }
    return (target.usesTLS || !usesTLS) && normalized(target.address) == normalized(authority)
  }

  /// - Parameter path: with its query, percent-encoded.
  package func target(_ path: String) throws -> Target { try Target(url + path) }
}
