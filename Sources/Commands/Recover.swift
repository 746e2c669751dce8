import ArgumentParser
import CommandSupport
import Glibc
import Reactor
import Wire

/// `kvd recover`: goes on without nodes that are gone for good, where nothing proves that they are.
struct Recover: ClientCommand {
  static let configuration = CommandConfiguration(
    abstract: "Continue without nodes that are permanently lost.",
    discussion: """
      A cluster without a majority waits for its missing nodes, unless new nodes take over their addresses. This \
      command shows the remaining nodes and asks whether to continue with their data. Writes that only the lost nodes \
      had are lost. Make sure that those nodes are no longer running.

      With --lost, it removes a node that a cluster of three keeps as a member although it is down. It also starts a \
      cluster that is waiting for saved data, even with fewer nodes than --expect or --join require, and first lists \
      what each starting node has.
      """)
  @Argument(help: ArgumentHelp("Same as --node.", valueName: "node")) var address: String?
  @Option(name: .long, help: "Name or ID of a lost node; repeatable. (default: all unreachable nodes)") var lost:
    [String] = []
  @Flag(help: "Do not ask for confirmation.") var yes = false
  @Flag(help: "Show what would be kept and lost, and change nothing.") var dryRun: Bool = false
  @Flag(help: "Of several histories, keep this node's and set the others aside.") var keep: Bool = false
  @OptionGroup var connection: NodeOptions

  /// Seconds that the cluster has to go on.
  private static var patience: Int { 60 }

  func execute() throws {
    let node = try connection.address(or: address)
    let table = try ClusterTable(asking: node.description)
    if let awaited = table.report.awaitedData { return try stopWaiting(node, for: awaited, table) }
    guard !keep else { throw ClientFailure(description: "--keep applies only to a node that waits for saved data.") }
    guard !table.report.members.isEmpty else {
      throw ClientFailure(description: "\(node) has no cluster to recover. \(table.report.waitingReason)")
    }
    print(table.lines(isColoured: false).joined(separator: "\n") + "\n")
    guard table.report.isStalled else {
      guard !lost.isEmpty else { return print("The cluster is not waiting for lost nodes.") }
      let ids = table.silent.filter { lost.contains($0.name) || lost.contains($0.id) }.map(\.id)
      try giveUpLostNodes(table, via: node)
      _ = try poll(node, without: ids) { report in !report.members.contains { ids.contains($0.id) } }
      return print("The cluster continues without \(lost.joined(separator: ", ")).")
    }
    if let awaited: String = try giveUpLostNodes(table, via: node).awaitedData {
      throw ClientFailure(description: "the cluster is still waiting. \(awaited)")
    }
    print("The cluster accepts writes again. For data that may be missing, see \(node.url)/v1/lost")
  }

  /// Returns once every partition has an owner that is not one of the lost nodes.
  @discardableResult
  private func giveUpLostNodes(_ table: ClusterTable, via node: NodeAddress) throws -> ClusterReport {
    let silent = table.silent.sorted { $0.name < $1.name }
    let chosen = lost.isEmpty ? silent : silent.filter { lost.contains($0.name) || lost.contains($0.id) }
    for name in lost where !chosen.contains(where: { $0.name == name || $0.id == name }) {
      throw ClientFailure(description: "\(name) is not lost: it is reachable, or not a cluster member.")
    }
    guard !chosen.isEmpty else {
      throw ClientFailure(description: "all members are reachable. Wait for them to reconnect.")
    }
    for member in chosen {
      print("\(member.name) (\(member.http ?? "no address")) has not responded\(Recover.time(member.failedAttempts)).")
    }
    let names = chosen.map(\.name).joined(separator: ", ")
    print(
      """

      If the cluster continues without \(names):
      - Writes that only \(names) had are permanently lost. /v1/lost lists the affected partitions as incomplete.
      - A lost node that is still running is excluded, and the writes it has accepted since are lost. If it is part of
        a majority, there will be two clusters. Make sure that no lost node is running.
      """)
    if table.areAllStopping {
      print("All remaining nodes are stopping. Start a new node first, or data without a --data-dir is lost.")
    }
    try confirm(names)
    try notify(table, of: chosen, via: node)
    let ids = chosen.map(\.id)
    return try poll(node, without: ids) { report in
      !report.isStalled && report.ownerless == 0
        && !report.members.contains { ids.contains($0.id) && $0.partitions > 0 }
    }
  }

  /// Lets a cluster go on that waits for a snapshot, or for the rest of one.
  private func stopWaiting(_ node: NodeAddress, for awaited: String, _ table: ClusterTable) throws {
    print(awaited + "\n")
    if !table.report.savedData.isEmpty {
      print("The starting nodes have this data, the newest run first:")
      print(table.report.savedData.map { "  \($0)\n" }.joined())
    }
    print(
      keep
        ? "The cluster keeps this node's data. Writes of other histories are lost, and their files are set aside."
        : "If you continue, you lose the writes that exist only on missing nodes or in data that is set aside.")
    try confirm("that data")
    // A node also lacks a quorum during an election, which needs no help.
    let lacksMajority = !table.report.hasQuorum && table.silent.count >= max(1, table.addresses.count)
    if lacksMajority || table.report.stalled > 0 { try giveUpLostNodes(table, via: node) }
    let answer = try? node.target("/v1/recover?\(keep ? "keep" : "data")=true").request("POST", patience: 2)
    guard answer?.status == 204 else {
      throw answer?.failure(from: node.authority) ?? ClientFailure(description: "\(node) is not responding.")
    }
    _ = try poll(node, until: \.isServing)
    print("The cluster continues with its remaining data: see \(node.url)/v1/lost")
  }

  /// How long so many pings without an answer took: ten a second.
  private static func time(_ attempts: Int64) -> String { attempts < 10 ? "" : " for \(attempts / 10) s" }

  /// Ends the command unless the operator agrees.
  private func confirm(_ names: String) throws {
    if dryRun {
      print("Dry run: nothing was changed.")
      Glibc.exit(0)
    }
    guard yes || ask(names) else { throw ClientFailure(description: "nothing was changed.") }
  }

  private func ask(_ names: String) -> Bool {
    guard isatty(0) == 1 else {
      writeError("kvd: cannot ask for confirmation without a terminal. Use --yes.\n")
      return false
    }
    print("Continue without \(names)? [y/N] ", terminator: "")
    fflush(nil)
    return ["y", "yes"].contains(readLine()?.lowercased() ?? "")
  }

  /// Tells every node that is left, since any of them may have to lead.
  private func notify(_ table: ClusterTable, of lost: [ClusterReport.Member], via node: NodeAddress) throws {
    let ids = lost.map(\.id).joined(separator: ",")
    var refusal: String?
    var count = 0
    for address in table.addresses {
      let target = try node.member(at: address).target("/v1/recover?lost=\(ids)")
      guard let answer = try? target.request("POST", patience: 2) else {
        refusal = refusal ?? "\(address) is not responding."
        continue
      }
      if answer.status == 200 { count += 1 } else { refusal = answer.failure(from: address).description }
    }
    if count == 0 { throw ClientFailure(description: refusal ?? "no node could be notified.") }
    print("Notified \(count) node\(count == 1 ? "" : "s").")
  }

  /// Returns the node's first report that satisfies the condition. Fails if one of the `lost` members serves again.
  private func poll(_ node: NodeAddress, without lost: [String] = [], until isDone: (ClusterReport) -> Bool) throws
    -> ClusterReport
  {
    var failures: Int = 0
    var last: ClusterReport?
    for _ in 0..<(4 * Recover.patience) {
      usleep(250_000)
      let report: ClusterReport? = try? ClusterReport(asking: node.description)
      if let report, isDone(report) { return report }
      if let returned: String = report?.servingMember(among: lost) {
        throw ClientFailure(description: "\(returned) responds again, and remains a member. Check kvd ls.")
      }
      (failures, last) = (report == nil ? failures + 1 : 0, report ?? last)
      if failures == 20 { throw ClientFailure(description: "\(node) has stopped responding: see its log.") }
    }
    throw ClientFailure(description: "the cluster is still waiting. \(last?.waitingReason ?? "")")
  }
}

extension ClusterReport {
  /// Whether the node has a cluster that has loaded its data and accepts writes.
  fileprivate var isServing: Bool {
    awaitedData == nil && !isStalled && !failedChecks.contains { $0.hasPrefix("data ") }
  }

  /// The name of one of these members that takes part in a cluster that accepts writes.
  fileprivate func servingMember(among ids: [String]) -> String? {
    isStalled ? nil : members.first { ids.contains($0.id) && $0.state == "active" && $0.failedAttempts == 0 }?.name
  }

  /// Why the node does not serve, as far as it knows.
  fileprivate var waitingReason: String {
    awaitedData ?? warnings.first ?? "More nodes may be missing, or the others cannot reach each other."
  }
}
