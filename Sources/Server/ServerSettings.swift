import Basics
import CommandSupport
import Engine
import Glibc
import Reactor
import Wire

/// What a node is told: from the command line, else the environment (`KVD_*`), else the configuration file.
package struct ServerSettings {
  var http: SocketAddress
  var peer: SocketAddress
  var name: String
  var cores: Int
  var layout: CoreLayout
  var threads: ThreadScaler.Policy
  var io: ReactorProbe.Preference
  var memory: Int
  var eviction: Eviction
  /// Whether the kernel is asked for huge pages.
  var hugePages: Bool
  var logLevel: LogLevel
  var logsJSON: Bool
  var limits: Limits
  var cluster: ClusterOptions
  var access: AccessOptions
  var tls: TLSOptions
  /// A snapshot with which a cluster is founded.
  var restore: String?
  /// Where snapshots are kept, and the milliseconds between two.
  var dataDirectory: String?
  var snapshotEvery: UInt64?
  /// How many snapshots are kept; nil for the default.
  var snapshotKeep: Int?
  /// What the operator should know of how they were given, a sentence each.
  var warnings: [String]

  /// The settings' names, as on the command line and in the file.
  static let names =
    ["http", "peer", "name", "cores", "io", "memory", "evict", "huge-pages", "log-level", "log", "restore"]
    + ["data-dir", "snapshot-every", "snapshot-keep", "shards", "threads"]
    + ClusterOptions.names
    + AccessOptions.names
    + TLSOptions.names

  /// - Parameter flags: what the command line says.
  init(flags: [String: String]) throws(SettingError) {
    limits = Limits()
    // Kubernetes tells each container where its API is.
    if getenv("KUBERNETES_SERVICE_HOST") != nil {
      limits.leaveDelay = Limits.leaveDelayInKubernetes
      limits.readyCopies = Limits.readyCopiesInKubernetes
    }
    let values: [String: String]
    (values, warnings) = try ServerSettings.gather(flags, &limits)
    http = try ServerSettings.address(values["http"] ?? ServerSettings.everywhere(3000), "http")
    peer = try ServerSettings.address(values["peer"] ?? ServerSettings.everywhere(3100), "peer")
    if http == peer && http.port != 0 {
      throw SettingError(sentence: "--http and --peer must use different ports, not both \(http).")
    }
    name = try ServerSettings.name(values["name"] ?? ServerSettings.hostName)
    cores = try ServerSettings.cores(values["cores"], memory: values["memory"])
    layout = try ServerSettings.layout(shards: values["shards"], cores: cores)
    threads = try ServerSettings.choice(
      values["threads"] ?? "auto", "threads", [("auto", .auto), ("all", .all)], others: [("stress", .stress)])
    cluster = try ClusterOptions(values, peer: peer)
    limits.scaleFailureTimeouts(by: cluster.timeoutScale)
    access = try AccessOptions(values, keys: cluster.keys)
    tls = try TLSOptions(values, keys: cluster.keys)
    memory = try ServerSettings.memory(values["memory"], cores: cores)
    restore = values["restore"]
    dataDirectory = values["data-dir"].flatMap { $0.isEmpty ? nil : $0 }
    snapshotEvery = try ServerSettings.snapshotEvery(values["snapshot-every"], hasDirectory: dataDirectory != nil)
    snapshotKeep = try ServerSettings.snapshotKeep(values["snapshot-keep"], hasDirectory: dataDirectory != nil)
    io = try ServerSettings.choice(
      values["io"] ?? "auto", "io", [("auto", .auto), ("io_uring", .ioUring), ("epoll", .epoll)],
      others: [("io-uring", .ioUring), ("iouring", .ioUring), ("uring", .ioUring)])
    eviction = try ServerSettings.choice(values["evict"] ?? "none", "evict", [("none", .none), ("lru", .lru)])
    hugePages = try ServerSettings.choice(
      values["huge-pages"] ?? "off", "huge-pages", [("off", false), ("on", true)],
      others: [("false", false), ("true", true), ("no", false), ("yes", true), ("0", false), ("1", true)])
    logsJSON = try ServerSettings.choice(values["log"] ?? "text", "log", [("json", true), ("text", false)])
    logLevel = try ServerSettings.choice(
      values["log-level"] ?? "info", "log-level",
      [
        ("trace", .trace), ("debug", .debug), ("info", .info), ("notice", .notice), ("warning", .warning),
        ("error", .error), ("critical", .critical),
      ], others: [("warn", .warning), ("err", .error), ("fatal", .critical)])
    if let warning = cluster.keyWarning { warnings.append(warning) }
    warnings += access.warnings + tls.warnings
  }

  /// All that was said, by name, with the command line over the environment and that over the file.
  private static func gather(
    _ flags: [String: String], _ limits: inout Limits
  ) throws(SettingError) -> (values: [String: String], warnings: [String]) {
    let environment = try Environment.current(names: names + ["config"])
    var values: [String: String] = [:]
    if let path = flags["config"] ?? environment.values["config"] {
      try ConfigurationFile.read(path, into: &values, &limits)
    }
    values.merge(environment.values) { $1 }
    values.merge(flags) { $1 }
    for (name, value) in values { values[name] = SettingText.tidy(value, name) }
    return (values, environment.warnings)
  }

  /// Where a node that is told this listens for clients.
  static func http(flags: [String: String]) throws(SettingError) -> SocketAddress {
    var limits = Limits()
    return try address(gather(flags, &limits).values["http"] ?? everywhere(3000), "http")
  }

  /// This port on all IPv4 addresses, or on all IPv6 ones of a machine that has no others for its neighbours.
  private static func everywhere(_ port: Int) -> String {
    let outside = ((try? NetworkInterface.current()) ?? []).filter { !$0.isLoopback }
    let isV6 = !outside.isEmpty && outside.allSatisfy { $0.address.v4 == nil }
    return isV6 ? "[::]:\(port)" : "0.0.0.0:\(port)"
  }

  private static func address(_ text: String, _ name: String) throws(SettingError) -> SocketAddress {
    do {
      return try SocketAddress.parse(Target.address(text))
    } catch {
      throw SettingError(sentence: "--\(name): \(error.sentence)")
    }
  }

  private static func snapshotEvery(_ text: String?, hasDirectory: Bool) throws(SettingError) -> UInt64? {
    guard var text else { return 300_000 }
    guard hasDirectory else { throw SettingError(sentence: "--snapshot-every needs --data-dir.") }
    guard !["off", "false", "no"].contains(text.lowercased()) else { return nil }
    let milliseconds = text.withUTF8 { bytes in bytes.baseAddress.flatMap { Text.parseDuration($0, bytes.count) } }
    guard let milliseconds, milliseconds >= 1000 else {
      throw SettingError(
        sentence: "--snapshot-every takes a duration such as 30s or 5m, at least 1s, or off, not \"\(text)\".")
    }
    return milliseconds
  }

  private static func snapshotKeep(_ text: String?, hasDirectory: Bool) throws(SettingError) -> Int? {
    guard let text else { return nil }
    guard hasDirectory else { throw SettingError(sentence: "--snapshot-keep needs --data-dir.") }
    guard let count = Int(text), 1...1000 ~= count else {
      throw SettingError(sentence: "--snapshot-keep takes a number from 1 to 1000, not \"\(text)\".")
    }
    return count
  }

  private static func name(_ text: String) throws(SettingError) -> String { try label(text, "name") }

  /// A text that fits log lines and listings.
  static func label(_ text: String, _ option: String) throws(SettingError) -> String {
    guard !text.isEmpty, text.utf8.count <= 200, text.utf8.allSatisfy({ $0 > 32 && $0 != 127 }) else {
      throw SettingError(sentence: "--\(option) takes 1 to 200 bytes of visible characters without spaces.")
    }
    return text
  }

  private static func cores(_ text: String?, memory: String?) throws(SettingError) -> Int {
    guard let text else { return usualCores(memory: memory) }
    guard let count = Int(text), count >= 1, count <= maximumCores else {
      throw SettingError(sentence: "--cores takes a number from 1 to \(maximumCores), not \"\(text)\".")
    }
    return count
  }

  /// More shards than cores are no error, since one configuration may serve machines of different sizes.
  private static func layout(shards text: String?, cores: Int) throws(SettingError) -> CoreLayout {
    guard let text else { return CoreLayout(cores: cores) }
    guard let count = Int(text), count >= 1, count <= maximumCores else {
      throw SettingError(sentence: "--shards takes a number from 1 to \(maximumCores), not \"\(text)\".")
    }
    return CoreLayout(cores: cores, shards: count)
  }

  /// As many cores as there are, but fewer where each would have too little of the memory.
  private static func usualCores(memory: String?) -> Int {
    var memory = memory ?? ""
    let size = memory.withUTF8 { bytes in bytes.baseAddress.flatMap { Text.parseSize($0, bytes.count) } }
    let available = MemoryBound.current().bytes
    return MachineShare.cores(
      usable: min(Processors.current().usable, maximumCores),
      memory: size.map { Int(clamping: $0) } ?? MachineShare.memory(available: available), available: available)
  }

  /// Each core owns at least four partitions.
  private static var maximumCores: Int { partitionCount / 4 }

  private static func memory(_ text: String?, cores: Int) throws(SettingError) -> Int {
    let least = cores * MachineShare.leastPerCore
    guard let text else { return max(least, MachineShare.memory(available: MemoryBound.current().bytes)) }
    var bytes = text
    let size = bytes.withUTF8 { Text.parseSize($0.baseAddress!, $0.count) }
    guard let size, size <= 256 << 30 else {
      throw SettingError(sentence: "--memory takes a size such as 512MiB or 4GiB, at most 256GiB, not \"\(text)\".")
    }
    guard size >= least else {
      let fits = size >> 24
      throw SettingError(
        sentence: "--memory \(text) is too little for \(cores) cores, each of which needs 16MiB: use --memory "
          + "\(least >> 20)MiB" + (fits > 0 ? ", or --cores \(fits)." : "."))
    }
    return Int(size)
  }

  /// - Parameter others: further spellings, which the refusal doesn't list.
  static func choice<Value>(
    _ text: String, _ name: String, _ choices: [(String, Value)], others: [(String, Value)] = []
  ) throws(SettingError) -> Value {
    for choice in choices + others where choice.0 == text.lowercased() { return choice.1 }
    let known = choices.map(\.0).joined(separator: ", ")
    throw SettingError(sentence: "--\(name) takes one of \(known), not \"\(text)\".")
  }

  private static var hostName: String {
    var buffer = [CChar](repeating: 0, count: 256)
    guard gethostname(&buffer, 255) == 0 else { return "kvd" }
    let name = String(decoding: buffer.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    return name.isEmpty ? "kvd" : name
  }
}
