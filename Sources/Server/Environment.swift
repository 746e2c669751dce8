import CommandSupport
import Glibc

/// The settings in the environment: `KVD_` and a setting's name, as `KVD_LOG_LEVEL`.
struct Environment {
  /// The values by setting. Empty variables are as good as none: templates leave them behind.
  private(set) var values: [String: String] = [:]
  /// What the operator should know of the others, a sentence each. They never keep a node from starting: others than
  /// operators set variables, too.
  private(set) var warnings: [String] = []

  /// Settings whose absence would be another choice than the one that was left empty: a node without the cluster's key
  /// would trust everybody.
  private static let vital = ["config", "cluster-key-file", "token-file"] + SettingText.tlsPathNames

  /// - Parameters:
  ///   - lines: as the kernel has them, `NAME=value`.
  ///   - names: of all settings.
  init(_ lines: [String], names: [String]) throws(SettingError) {
    for line in lines where line.hasPrefix("KVD_") {
      guard let sign = line.firstIndex(of: "=") else { continue }
      let (variable, value) = (String(line[..<sign]), String(line[line.index(after: sign)...]))
      guard let name = names.first(where: { Environment.variable($0) == variable }) else {
        if let warning = Environment.warning(variable, value, names) { warnings.append(warning) }
        continue
      }
      if !value.isEmpty {
        values[name] = value
      } else if Environment.vital.contains(name) {
        throw SettingError(sentence: "\(variable) is empty: set it to a file name, or unset it.")
      } else if name != "zone" {
        // Kubernetes leaves the zone empty for a pod without that label, which is no mistake.
        warnings.append("\(variable) is empty and is treated as unset")
      }
    }
  }

  /// The process's own.
  static func current(names: [String]) throws(SettingError) -> Environment {
    var lines: [String] = []
    var next = environ
    while let line = next.pointee {
      lines.append(String(cString: line))
      next += 1
    }
    return try Environment(lines.sorted(), names: names)
  }

  static func variable(_ name: String) -> String {
    "KVD_" + String(name.map { $0 == "-" ? "_" : Character($0.uppercased()) })
  }

  /// What is said of a variable that isn't a setting; nil if somebody else means it.
  private static func warning(_ variable: String, _ value: String, _ names: [String]) -> String? {
    // The small clients' own, which a container has for them.
    guard !isOfAnOrchestrator(variable, value), ![ClientToken.variable, NodeAddress.variable].contains(variable) else {
      return nil
    }
    guard !ClientTLS.variables.contains(variable), variable != ClientTimeout.variable else { return nil }
    if variable == "KVD_PORT" {
      return "KVD_PORT is not a setting: use KVD_HTTP=0.0.0.0:\(value) to set the client port"
    }
    let known = (names + ["config"]).map(Environment.variable)
    let nearest = known.map { (name: $0, distance: editDistance($0, variable)) }.min { $0.distance < $1.distance }
    guard let nearest, nearest.distance <= 3 else {
      return "\(variable) is not a setting and was ignored; `kvd serve --help` lists them"
    }
    return "\(variable) is not a setting and was ignored: did you mean \(nearest.name)?"
  }

  /// Kubernetes and Docker's links describe each service in variables that begin with its name: beside one named kvd
  /// there are KVD_SERVICE_HOST, KVD_SERVICE_PORT_HTTP, KVD_PORT=tcp://…, KVD_PORT_3000_TCP_ADDR and more.
  private static func isOfAnOrchestrator(_ variable: String, _ value: String) -> Bool {
    let words = variable.split(separator: "_", omittingEmptySubsequences: false)
    if words.last == "PORT" && value.contains("://") { return true }
    if let service = words.firstIndex(of: "SERVICE"), service + 1 < words.count {
      return words[service + 1] == "HOST" || words[service + 1] == "PORT"
    }
    guard let port = words.lastIndex(where: { $0 == "PORT" }) else { return false }
    // …_PORT_3000_TCP, …_PORT_3000_TCP_PORT
    let ports = words.indices.filter { words[$0] == "PORT" && $0 + 2 < words.count }
    return port > 0 && ports.contains { Int(words[$0 + 1]) != nil && ["TCP", "UDP", "SCTP"].contains(words[$0 + 2]) }
  }
}
