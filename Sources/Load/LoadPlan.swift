import KVClientCore
import Reactor
import Wire

/// Which requests are sent.
package enum LoadWorkload: Equatable, Sendable {
  case get
  case put
  /// Messages of one ordered log, or of a stream of redis.
  case append
  /// Reads with a probability of `reads` percent, else writes.
  case mixed(reads: Int)

  /// Reads among 100 requests.
  var reads: Int {
    switch self {
    case .get: 100
    case .put, .append: 0
    case .mixed(let reads): reads
    }
  }

  /// As on the command line.
  var name: String {
    switch self {
    case .get: "get"
    case .put: "put"
    case .append: "append"
    case .mixed: "mixed"
    }
  }
}

/// Who sends the requests of a plan.
package enum LoadMaker: String, CaseIterable, Sendable {
  /// `LoadGenerator`, which costs as little as can be.
  case own
  /// `LibraryLoad`: what Swift programs have.
  case swift
}

/// Where the load goes: one server, or several between which the connections are divided.
package struct LoadTarget: Equatable, Sendable {
  /// As on the command line, for messages.
  package let name: String
  package private(set) var addresses: [SocketAddress]
  /// What the URL's scheme says.
  package let wire: LoadProtocol
  /// The authority, for HTTP's Host.
  let host: String
  /// What stands before keys in an HTTP target: "/", "/v1/maps/m/".
  package let path: String
  /// Whether the URL's scheme asks for TLS.
  package private(set) var usesTLS = false

  /// The host of the URL, without brackets and port.
  package var hostName: String {
    String(host.first == "[" ? host.dropFirst().prefix { $0 != "]" } : host.prefix { $0 != ":" })
  }
  /// The URL of an HTTP server, without a path.
  package var httpURL: String { usesTLS ? "https://\(host)" : "http://\(name)" }

  private static let schemes: [(name: String, wire: LoadProtocol, port: String)] = [
    ("http://", .http, "80"), ("redis://", .resp, "6379"), ("nats://", .nats, "4222"), ("kvd://", .binary, "3100"),
    ("memcached://", .memcached, "11211"),
  ]
  private static let tlsSchemes: [(name: String, wire: LoadProtocol, port: String)] = [
    ("https://", .http, "443"), ("kvds://", .binary, "3100"), ("rediss://", .resp, "6379"),
  ]

  /// Reads `http://host:port/path`, `redis://host:port`, `kvd://host:port` or `host:port`.
  ///
  /// - Throws: `ReactorError` if the address is none or its host isn't known.
  package init(_ url: String) throws(ReactorError) {
    var rest = url[...]
    var port = "3000"
    var wire = LoadProtocol.http
    usesTLS = LoadTarget.tlsSchemes.contains { url.hasPrefix($0.name) }
    for scheme in LoadTarget.schemes + LoadTarget.tlsSchemes where rest.hasPrefix(scheme.name) {
      rest = rest.dropFirst(scheme.name.count)
      port = scheme.port
      wire = scheme.wire
    }
    guard !rest.contains("://") else {
      throw ReactorError(
        .badAddress, "\"\(url)\" must be http(s)://, kvd(s)://, redis(s)://, memcached:// or nats://host:port")
    }
    let slash = rest.firstIndex(of: "/") ?? rest.endIndex
    let authority = String(rest[..<slash])
    let hasPort = authority.last != "]" && authority.contains(":")
    let address = try SocketAddress.parse(hasPort ? authority : authority + ":" + port)
    name = "\(address)"
    addresses = [address]
    host = authority
    self.wire = wire
    let path = rest[slash...]
    self.path = path.isEmpty ? "/" : path.hasSuffix("/") ? String(path) : path + "/"
  }

  /// The same for the owners of keys.
  package func spread(over owners: KeyOwners) -> LoadTarget {
    var target = self
    target.addresses = owners.addresses
    return target
  }

  /// Servers on this machine.
  package init(_ addresses: [SocketAddress], _ wire: LoadProtocol) {
    self.addresses = addresses
    self.wire = wire
    name = addresses.map { "\($0)" }.joined(separator: ", ")
    host = "localhost"
    path = "/"
  }
}

/// One run: a load with all its parameters. `kvd bench` makes one for every permutation of its comma lists.
package struct LoadPlan: Sendable {
  /// Where the load goes, in which protocol, and what it asks for.
  package var target: LoadTarget
  package var wire: LoadProtocol
  package var tls: LoadTLS?
  package var workload: LoadWorkload = .get
  package var distribution: KeyDistribution = .uniform
  /// The key space: keys are `prefix` and 12 digits, from 0.
  package var keys: Int = 1
  package var prefix: String = ""
  package var valueBytes: Int = 0
  /// If set, values have sizes from `valueBytes` up to this, at most `mostMixedBytes`; see `MixedWrites`.
  package var largestValue: Int?
  /// The largest value of a run with mixed sizes.
  package static var mostMixedBytes: Int { RequestEncoder.largeBody / 2 }
  package var connections: Int = 1
  /// Requests under way on one connection at most.
  package var pipeline: Int = 1
  package var maker = LoadMaker.own
  /// Whether a closed loop sends on when half of `pipeline` is answered, not all of it.
  package var slides = false
  /// What writes of the binary protocol are answered with, and how many requests a frame has.
  package var answer = AnswerLevel.reply
  package var batch = 1
  /// Whether each write of the binary protocol has an idempotency key. Those of the client library always do.
  package var countsOnce = false
  /// Whether each write waits for the disk.
  package var syncs = false
  /// Replicas whose confirmation each write of RESP waits for, by a WAIT of its own.
  package var waits = 0
  /// Requests a second over all connections of an open loop; nil for a closed loop.
  package var rate: Double?
  /// Requests to send, nil for as many as the duration has room for.
  package var records: Int?
  /// Nanoseconds during which requests are sent; their replies are waited for.
  package var duration: UInt64 = 0
  /// Nanoseconds of the same load, not counted, before.
  package var warmup: UInt64 = 0
  /// Whether every key is written once before.
  package var fills: Bool = false
  package var seed: UInt64 = 1
  /// Processes of the server on this machine, whose processor time is reported.
  package var serverPIDs: [Int] = []
  package var backend: Backend
  /// What HTTP and the binary protocol show to be let in; empty for nothing.
  package var token: [UInt8] = []
  /// Who is asked for which key, where all connections of the target's addresses aren't asked for any.
  package var owners: KeyOwners?
  /// Whether to use epoll if io_uring cannot be set up.
  package var allowsFallback = false

  package init(target: LoadTarget, wire: LoadProtocol, backend: Backend) {
    self.target = target
    self.wire = wire
    self.backend = backend
  }

  /// Requests under way on one connection at most, while filling.
  var fillPipeline: Int { valueBytes < RequestEncoder.largeBody ? max(pipeline, 64) : min(pipeline, 2) }

  /// A request of HTTP for what is below the target's path.
  func request(_ method: String, _ name: String) -> HTTPRequest {
    HTTPRequest(method, target.path + name, host: target.host, token: token)
  }

  /// What follows the name in the target of a write.
  func writeQuery(after name: String) -> String {
    syncs ? ((target.path + name).contains("?") ? "&" : "?") + "sync=true" : ""
  }

  /// One line that names the run.
  var title: String {
    var text = "\(wire.rawValue) \(workload.name)"
    if case .mixed(let reads) = workload { text += " (\(reads) % reads)" }
    let sizes = "\(valueBytes)" + (largestValue.map { " to \($0)" } ?? "")
    text += ", \(keys) keys \(distribution.name), \(sizes) B values, \(connections) connections"
    text += ", pipeline \(pipeline)" + (slides ? " sliding" : "")
    if owners != nil { text += " to the keys' owners" }
    if syncs { text += ", synced" }
    if waits > 0 { text += ", each waits for \(waits) replicas" }
    if maker == .swift { return text + (batch > 1 ? ", \(batch) a call" : "") + ", by the client library" }
    if wire == .binary { text += ", \(batch) a frame, answer \(answer)" + (countsOnce ? ", idempotent" : "") }
    return text + (rate.map { ", \(decimal($0, places: 0)) requests/s" } ?? ", closed loop")
  }
}
