import ArgumentParser
import CommandSupport
import Glibc
import Reactor
import Topology
import Wire

/// The command line's words about the cluster.
struct ClusterFlags: ParsableArguments {
  @Option(help: "Addresses of other nodes: host, host:port or host:first-last; comma-separated, repeatable.")
  var join: [String] = []
  @Option(help: "Find nodes on the local networks: on, broadcast, multicast or off. (default: on)")
  var discovery: String?
  @Option(help: "UDP port for discovery. (default: 3099)") var discoveryPort: String?
  @Option(help: "Multicast groups for discovery. (default: 239.192.107.118,ff15::6b76:6400)")
  var multicastGroup: String?
  @Option(help: "Nodes to wait for before a cluster is founded. (default: 1)") var expect: String?
  @Option(help: "The cluster's name. (default: kvd)") var cluster: String?
  @Option(help: "Number of copies of each key, or all. (default: 3)")
  var replicas: String?
  @Option(help: "This node's availability zone or rack. Copies and voters are spread over the zones.")
  var zone: String?
  @Option(help: "Host or host:port at which clients reach this node's HTTP port. (default: its own address)")
  var advertise: String?
  @Option(help: "Host or host:port at which clients reach the binary protocol. (default: the --advertise host)")
  var advertiseBinary: String?
  @Option(
    name: .customLong("cluster-key-file"),
    help: "File with the key that all nodes share. Repeat it to accept more keys; none accepts nodes without a key.")
  var clusterKeyFile: [String] = []
  @Option(name: .customLong("exit-when-isolated"), help: "Exit after being cut off from the cluster for this long.")
  var exitWhenIsolated: String?
  @Option(help: "Multiply the failure timeouts by 1 to 10, for noisy machines or distant zones. (default: 1)")
  var timeoutScale: String?

  /// The words that were given, by name.
  var pairs: [(String, String?)] {
    [
      ("join", join.isEmpty ? nil : join.joined(separator: ",")), ("expect", expect), ("cluster", cluster),
      ("discovery", discovery), ("discovery-port", discoveryPort), ("multicast-group", multicastGroup),
      ("replicas", replicas), ("zone", zone), ("advertise", advertise), ("advertise-binary", advertiseBinary),
      ("cluster-key-file", clusterKeyFile.isEmpty ? nil : clusterKeyFile.joined(separator: "\n")),
      ("exit-when-isolated", exitWhenIsolated), ("timeout-scale", timeoutScale),
    ]
  }
}

/// What a node is told about its cluster.
struct ClusterOptions {
  /// Where other nodes may be.
  let join: JoinTargets
  let discovery: DiscoveryOptions
  /// Nodes that must see each other before they found a cluster.
  let expect: Int
  let isExpectExplicit: Bool
  /// Only nodes of one name form a cluster.
  let name: String
  /// Nodes that hold each partition; 255 for all.
  let replicas: UInt8
  /// Whether the operator said so, and it isn't the default.
  let setsReplicas: Bool
  /// The node's failure domain; empty for none.
  let zone: String
  let advertise: AdvertiseOptions
  /// What every node of the cluster knows and nobody else: the first seals, all are accepted. Nil is no key.
  let keys: [[UInt8]?]
  /// What the operator should know of the keys' files.
  private(set) var keyWarning: String?
  /// Milliseconds of being cut off after which the process ends; nil for never.
  let exitWhenIsolated: UInt64?
  /// See `NodeID.timeoutScale`.
  let timeoutScale: Int

  static let names =
    ["join", "expect", "cluster", "replicas", "zone", "cluster-key-file", "exit-when-isolated", "timeout-scale"]
    + DiscoveryOptions.names + AdvertiseOptions.names

  /// The most founders that one founding names.
  private static var maximumExpect: Int { 32 }
  /// Bytes of a key: the least that can't be guessed, and the most that is read.
  private static var keyCount: ClosedRange<Int> { 16...1024 }
  /// Keys that are accepted at the same time at most: each datagram of a stranger is compared with all.
  private static var maximumKeys: Int { 8 }
  /// Milliseconds: less than a second would end nodes for a hiccup, more than a year is never.
  private static var isolation: ClosedRange<UInt64> { 1_000...31_536_000_000 }
  /// The port of a place to join without one, where this node's own is left to the kernel.
  private static var usualPort: UInt16 { 3100 }

  /// - Parameter peer: this node's own address for others, whose port is also that of places to join without one.
  init(_ values: [String: String], peer: SocketAddress) throws(SettingError) {
    if let url = (values["join"] ?? "").split(separator: ",").first(where: { $0.contains("://") }) {
      let host = url.split(separator: "/", omittingEmptySubsequences: true).dropFirst().first ?? "node-1"
      let place = host.split(separator: ":").first.map { "\($0):\(ClusterOptions.usualPort)" } ?? ""
      throw SettingError(
        sentence: "--join takes the --peer addresses of other nodes, without a scheme, not \"\(url)\": "
          + "use --join \(place).")
    }
    do {
      join = try JoinTargets(
        parsing: values["join"] ?? "", defaultPort: peer.port == 0 ? ClusterOptions.usualPort : peer.port)
    } catch {
      throw SettingError(sentence: "--join: \(error.sentence)")
    }
    discovery = try DiscoveryOptions(values, peer: peer)
    expect = try ClusterOptions.expect(values["expect"])
    isExpectExplicit = values["expect"] != nil
    name = try ServerSettings.label(values["cluster"] ?? "kvd", "cluster")
    replicas = try ClusterOptions.replicas(values["replicas"])
    setsReplicas = values["replicas"] != nil
    zone = try values["zone"].map(ClusterOptions.zone) ?? ""
    advertise = try AdvertiseOptions(values)
    keys = try ClusterOptions.keys(values["cluster-key-file"])
    let marks: [[UInt8]] = [[0xEF, 0xBB, 0xBF], [0xFF, 0xFE], [0xFE, 0xFF]]
    if keys.contains(where: { key in marks.contains { key?.starts(with: $0) == true } }) {
      // Not left out: nodes that run already have it in their key.
      keyWarning =
        "--cluster-key-file begins with a byte order mark, which counts as part of the key: a node whose file "
        + "lacks it has a different key"
    }
    exitWhenIsolated = try ClusterOptions.exitWhenIsolated(values["exit-when-isolated"])
    timeoutScale = try ClusterOptions.timeoutScale(values["timeout-scale"] ?? "1")
  }

  private static func timeoutScale(_ text: String) throws(SettingError) -> Int {
    guard let scale = Int(text), NodeID.timeoutScales.contains(scale) else {
      throw SettingError(
        sentence: "--timeout-scale takes an integer from 1 to \(NodeID.timeoutScales.upperBound), not \"\(text)\".")
    }
    return scale
  }

  private static func expect(_ text: String?) throws(SettingError) -> Int {
    guard let text else { return 1 }
    guard let count = Int(text), count >= 1, count <= maximumExpect else {
      throw SettingError(sentence: "--expect takes a number of nodes from 1 to \(maximumExpect), not \"\(text)\".")
    }
    return count
  }

  /// Invisible characters would make one zone count as two, so that it could get a majority of the copies.
  private static func zone(_ text: String) throws(SettingError) -> String {
    let invisible = text.unicodeScalars.first {
      $0.properties.isWhitespace || [.control, .format].contains($0.properties.generalCategory) || $0 == "\u{FFFD}"
    }
    guard let invisible, !invisible.isASCII else { return try ServerSettings.label(text, "zone") }
    let code = String(invisible.value, radix: 16, uppercase: true)
    throw SettingError(sentence: "--zone contains the invisible or invalid character U+\(code). Retype the name.")
  }

  private static func replicas(_ text: String?) throws(SettingError) -> UInt8 {
    guard let text else { return 3 }
    let most = UInt8(Topology.maximumCopies)
    if text.lowercased() == "all" { return most }
    guard let count = UInt8(text), count >= 1, count <= most else {
      throw SettingError(
        sentence: "--replicas takes a number of nodes from 1 to \(most), or all (which is \(most)), not \"\(text)\".")
    }
    return count
  }

  /// The keys of a list of files; a file whose name has a comma may stand alone.
  private static func keys(_ text: String?) throws(SettingError) -> [[UInt8]?] {
    var keys: [[UInt8]?] = []
    for line in (text ?? "").split(separator: "\n") {
      let paths = access(String(line), F_OK) == 0 ? [line] : line.split(separator: ",")
      for path in paths { keys.append(path == "none" ? nil : try key(String(path))) }
    }
    guard keys.count <= maximumKeys else {
      throw SettingError(sentence: "--cluster-key-file takes up to \(maximumKeys) keys.")
    }
    return keys.isEmpty ? [nil] : keys
  }

  /// The file's bytes without the blanks and line ends behind them, which editors add.
  private static func key(_ path: String) throws(SettingError) -> [UInt8] {
    guard var bytes = readFile(path, limit: keyCount.upperBound + 64) else {
      throw SettingError(sentence: "--cluster-key-file: the file \"\(path)\" can't be read.")
    }
    while let last = bytes.last, last == 32 || (9...13).contains(last) { bytes.removeLast() }
    guard keyCount.contains(bytes.count) else {
      throw SettingError(
        sentence: "--cluster-key-file: the key in \"\(path)\" must have \(keyCount.lowerBound) to "
          + "\(keyCount.upperBound) bytes; generate one with `head -c 32 /dev/urandom | base64`.")
    }
    return bytes
  }

  private static func exitWhenIsolated(_ text: String?) throws(SettingError) -> UInt64? {
    guard var text else { return nil }
    let milliseconds = text.withUTF8 { bytes in
      bytes.baseAddress.flatMap { Text.parseDuration($0, bytes.count) }
    }
    guard let milliseconds, isolation.contains(milliseconds) else {
      throw SettingError(
        sentence: "--exit-when-isolated takes a duration such as 30s or 5m, from 1s to 365d, not \"\(text)\".")
    }
    return milliseconds
  }
}
