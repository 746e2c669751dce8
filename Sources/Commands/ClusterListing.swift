import CommandSupport
import Reactor
import Wire

/// What `/v1/cluster` of a node says, as far as a listing shows it.
struct ClusterReport {
  struct Member {
    var name = ""
    var id = ""
    var http: String?
    /// The node's own address, if `http` is an advertised one.
    var internalHTTP: String?
    var state = ""
    var status = ""
    var role = ""
    var partitions: Int64 = 0
    var replicas: Int64 = 0
    var version: String?
    var failedAttempts: Int64 = 0
    var zone: String?
  }

  var node = ""
  /// The node's version of kvd, and the feature level of its cluster; nodes of version 0.1.0 don't say them here.
  var version: String?
  var level: Int64 = 0
  var leader: String?
  var clusterName = ""
  var clusterID: String?
  var epoch: Int64 = 0
  var hasQuorum = false
  var commits: Int64 = 0
  var checksum: String?
  /// The number of its partitions that have been written to; nil before version 0.4.0.
  var dataPartitions: Int64?
  /// Checksums of partitions, by the revision at which they were computed.
  var data: [String: String] = [:]
  var members: [Member] = []
  var warnings: [String] = []
  /// The warnings that only this node knows, and the number of its copies that make no progress.
  var nodeWarnings: [String] = []
  var stalledCopies: Int64 = 0
  var stalled: Int64 = 0
  /// Partitions that have an owner, but fewer copies than the write floor requires.
  var belowFloor: Int64 = 0
  /// The checks that keep the node from being ready, each with its detail; empty before version 0.5.0.
  var failedChecks: [String] = []
  /// Partitions that have no owner now, stalled or not.
  var ownerless: Int64 = 0
  /// Describes the snapshot that the node is waiting for, if any.
  var awaitedData: String?
  /// What the starting nodes have saved, the newest first.
  var savedData: [SavedData] = []

  /// Whether writes wait for nodes that are away.
  var isStalled: Bool { stalled > 0 || belowFloor > 0 || !hasQuorum }

  /// Asks a node.
  ///
  /// - Throws: `ReactorError` or `ClientFailure`, with a sentence for people.
  init(asking address: String) throws {
    let answer = try NodeAddress(address).target("/v1/cluster?data").request("GET", patience: 1)
    guard answer.status != 401 else {
      throw ClientFailure(
        description: "\(address) requires a valid token. Set KVD_TOKEN or use --token-file.", isRefused: true
      )
    }
    guard answer.status == 200 else { throw answer.failure(from: address) }
    try answer.body.withUnsafeBytes { bytes in
      guard let text = try? JSONValue(validating: bytes) else {
        throw ClientFailure(description: "the response from \(address) is not JSON. Is it a kvd node?")
      }
      read(text)
    }
    if version == nil, let answer = try? NodeAddress(address).target("/").request("GET", patience: 1) {
      version = answer.body.withUnsafeBytes { (try? JSONValue(validating: $0))?["version"]?.plainText }
    }
  }

  private static func failures(among checks: JSONValue) -> [String] {
    var failures: [String] = []
    var elements = checks.elements()
    while let check = elements.next() {
      guard check["status"]?.plainText == "failed" else { continue }
      failures.append("\(check["name"]?.plainText ?? "?") (\(check["detail"]?.plainText ?? "failed"))")
    }
    return failures
  }

  private mutating func read(_ object: JSONValue) {
    var members = object.members()
    while let (name, value) = members.next().map({ ($0.name.plainText, $0.value) }) {
      switch name {
      case "node": node = value["id"]?.plainText ?? ""
      case "cluster":
        clusterName = value["name"]?.plainText ?? ""
        clusterID = value["id"]?.plainText
      case "version": version = value.plainText
      case "level": level = value.integer ?? 0
      case "awaited_data": awaitedData = value.plainText
      case "saved_data": savedData = SavedData.list(value)
      case "leader": leader = value.plainText
      case "epoch": epoch = value.integer ?? 0
      case "quorum": hasQuorum = value.boolean ?? false
      case "commits": commits = value.integer ?? 0
      case "partitions":
        stalled = value["stalled"]?.integer ?? 0
        belowFloor = value["below_floor"]?.integer ?? 0
        ownerless = (value["total"]?.integer ?? 0) - (value["active"]?.integer ?? 0)
      case "checksum": checksum = value.plainText
      case "data_partitions": dataPartitions = value.integer
      case "data", "recent_data":
        var members = value.members()
        while let member = members.next() { data[member.name.plainText ?? ""] = member.value.plainText }
      case "members":
        var elements = value.elements()
        while let element = elements.next() { self.members.append(Member(element)) }
      case "warnings":
        var elements = value.elements()
        while let element = elements.next() { warnings.append(element.plainText ?? "") }
      case "node_warnings":
        var elements = value.elements()
        while let element = elements.next() { nodeWarnings.append(element.plainText ?? "") }
      case "checks": failedChecks = Self.failures(among: value)
      case "stalled_copies": stalledCopies = value.integer ?? 0
      default: break
      }
    }
  }
}

extension ClusterReport.Member {
  fileprivate init(_ object: JSONValue) {
    name = object["name"]?.plainText ?? "?"
    id = object["id"]?.plainText ?? ""
    http = object["http"]?.plainText
    internalHTTP = object["internal_http"]?.plainText
    state = object["state"]?.plainText ?? ""
    status = object["status"]?.plainText ?? ""
    role = object["role"]?.plainText ?? ""
    partitions = object["partitions"]?.integer ?? 0
    replicas = object["replicas"]?.integer ?? 0
    version = object["version"]?.plainText
    failedAttempts = object["failed_attempts"]?.integer ?? 0
    zone = object["zone"]?.plainText
  }
}

extension JSONValue {
  /// The member of this name.
  subscript(name: String) -> JSONValue? {
    var members = members()
    while let member = members.next() {
      if member.name.plainText == name { return member.value }
    }
    return nil
  }

  /// A string's text; nil for another kind.
  var plainText: String? {
    var bytes: [UInt8] = []
    return string(into: &bytes) ? String(decoding: bytes, as: UTF8.self) : nil
  }
}

/// A table of a cluster's nodes: what one of them knows of all, and what each says of itself.
struct ClusterTable {
  let report: ClusterReport
  /// By id, from those that answered.
  private let answers: [String: ClusterReport]
  /// By id, why members that are running gave no report: a rejected token or a TLS error, for example.
  private let failures: [String: ClientFailure]
  /// The addresses at which members answered.
  private(set) var addresses: [String] = []
  private var comparison: CopyComparison

  /// Asks a node, and then every member that should be there.
  ///
  /// - Parameter previous: a table whose comparison of copies is continued.
  init(asking address: String, after previous: ClusterTable? = nil) throws {
    comparison = previous?.comparison ?? CopyComparison()
    report = try ClusterReport(asking: address)
    var answers = [report.node: report]
    var failures: [String: ClientFailure] = [:]
    if report.members.contains(where: { [report] in $0.id == report.node }) {
      addresses = [try NodeAddress(address).authority]
    }
    for member in report.members where member.id != report.node && member.status != "Unhealthy" {
      guard member.state != "down" else { continue }
      // An advertised address may be unreachable from inside the cluster's network. It may also lead to another node,
      // as may a loopback address.
      for http in [member.http, member.internalHTTP].compactMap({ $0 }) where answers[member.id] == nil {
        do {
          let answer = try ClusterReport(asking: NodeAddress(address).member(at: http).url)
          guard answer.node == member.id else {
            throw ClientFailure(description: "from here, its address \(http) leads to another node.")
          }
          (answers[member.id], failures[member.id]) = (answer, nil)
          addresses.append(http)
        } catch {
          guard let failure = error as? ClientFailure, failure.isRefused || member.status == "Healthy" else { continue }
          if failures[member.id] == nil || failure.isRefused { failures[member.id] = failure }
        }
      }
    }
    self.answers = answers
    self.failures = failures
    comparison.add(answers.values)
  }

  /// Whether every node that answered was told to stop.
  var areAllStopping: Bool {
    !answers.isEmpty && answers.values.allSatisfy { $0.failedChecks.contains { $0.hasPrefix("lifetime ") } }
  }

  /// Whether every node that answered has a checksum, or has had all its partitions compared.
  var isComplete: Bool { answers.values.allSatisfy { $0.checksum != nil || comparison.coverage(of: $0) == 100 } }

  /// Members that don't answer.
  var silent: [ClusterReport.Member] {
    report.members.filter { answers[$0.id] == nil && failures[$0.id] == nil }
  }

  /// A member's checksum or, while any node's data keeps changing, the result of the comparison.
  private func checksum(of member: ClusterReport.Member) -> String? {
    guard let answer = answers[member.id] else { return nil }
    let isChanging = answers.values.contains { $0.checksum == nil }
    return (isChanging ? comparison.verdict(on: answer) : nil) ?? answer.checksum.map { String($0.prefix(12)) }
  }

  /// The lines of the table.
  ///
  /// - Parameter isColoured: agreement is green and disagreement red.
  func lines(isColoured: Bool) -> [String] {
    let quorum = report.hasQuorum ? "quorum" : "no quorum"
    let cluster = report.clusterID.map { " \($0.prefix(8))" } ?? ""
    let leader = report.leader.map { "goose \($0)" } ?? "no goose"
    var lines = [
      "cluster \(report.clusterName)\(cluster), \(leader), epoch \(report.epoch), \(quorum), level \(report.level)", "",
    ]
    var rows = [["NAME", "ID", "PARTITIONS", "REPLICAS", "COMMITS", "CHECKSUM", "STATE", "VERSION"]]
    let differences = comparison.differing.mapValues(\.count)
    for member in report.members {
      let answer = answers[member.id]
      let stalled = answer?.stalledCopies ?? 0
      let stalls = stalled == 0 ? "" : ", \(stalled) \(stalled == 1 ? "copy" : "copies") stalled"
      let absence = failures[member.id]?.isRefused == true ? "refuses the token" : "doesn't answer"
      rows.append([
        member.name, String(member.id.prefix(8)), "\(member.partitions)", "\(member.replicas)",
        answer.map { "\($0.commits)" } ?? "-", checksum(of: member) ?? "-",
        ([member.state] + (member.role == "goose" ? ["goose"] : [])
          + (member.status == "Healthy" ? [] : [member.status.lowercased()])
          + (answer == nil ? [absence] : [])
          + (differences[member.id, default: 0] == 0 ? [] : ["\(differences[member.id]!) partitions differ"]))
          .joined(separator: ", ") + stalls,
        answer?.version ?? member.version ?? "-",
      ])
    }
    // Until all nodes support zones, each knows only its own.
    let zones = report.members.map { member in
      member.zone ?? answers[member.id]?.members.first { $0.id == member.id }?.zone
    }
    if zones.contains(where: { $0 != nil }) {
      rows = zip(rows, ["ZONE"] + zones.map { $0 ?? "-" }).map { $0 + [$1] }
    }
    let advertised = report.members.map { member in
      let own = answers[member.id]?.members.first { $0.id == member.id } ?? member
      return own.internalHTTP == nil ? nil : own.http
    }
    if advertised.contains(where: { $0 != nil }) {
      rows = zip(rows, ["ADVERTISED"] + advertised.map { $0 ?? "-" }).map { $0 + [$1] }
    }
    let widths = rows[0].indices.map { column in rows.map { $0[column].count }.max()! }
    for (index, row) in rows.enumerated() {
      var cells = zip(row, widths).map { $0 + String(repeating: " ", count: $1 - $0.count) }
      if isColoured, index > 0, checksum(of: report.members[index - 1]) != nil {
        let isAgreed = differences[report.members[index - 1].id, default: 0] == 0
        cells[5] = "\u{1B}[\(isAgreed ? 32 : 31)m\(cells[5])\u{1B}[0m"
      }
      lines.append(cells.joined(separator: "  ").trimmingTrailingBlanks())
    }
    let others = report.members.filter { $0.id != report.node }
    var warnings = report.warnings + others.flatMap { answers[$0.id]?.nodeWarnings ?? [] }
    for member in others {
      if let failure = failures[member.id], !failure.isRefused { warnings.append("\(member.name): \(failure)") }
    }
    for member in report.members {
      guard let checks = answers[member.id]?.failedChecks, !checks.isEmpty else { continue }
      warnings.append("\(member.name) fails readiness checks: \(checks.joined(separator: ", ")).")
    }
    lines += warnings.isEmpty ? [] : [""] + warnings.map { "warning: \($0)" }
    return lines
  }
}

extension String {
  /// Without blanks at the end.
  fileprivate func trimmingTrailingBlanks() -> String {
    var text = self
    while text.last == " " { text.removeLast() }
    return text
  }
}
