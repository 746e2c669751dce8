import ArgumentParser
import Glibc
import Reactor
import Wire

/// `kvd recover`: goes on without nodes that are gone for good, where nothing proves that they are.
struct Recover: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Go on without nodes that are gone for good.",
    discussion: """
      A cluster waits for nodes that hold data and may come back. By itself it goes on without them only when other \
      nodes run at their addresses. This shows what the nodes that are left hold, and asks whether to go on with that. \
      Writes that only the lost nodes had are missing then. The lost nodes must not run any more. \
      It also lets a cluster start that waits for a node with a newer snapshot.
      """)
  @Argument(help: "A node that is left, as host:port. (default: KVD_HTTP, or 127.0.0.1:3000)") var node: String?
  @Option(name: .long, help: "The lost nodes, by name or id. (default: all that don't answer)") var lost: [String] = []
  @Flag(help: "Go on without asking.") var yes = false
  @OptionGroup var token: TokenFlags

  /// Seconds that the cluster has to go on.
  private static var patience: Int { 60 }

  func run() throws {
    do { try recover(node ?? Target.home) } catch let failure as ClientFailure {
      writeError("kvd: \(failure)\n")
      throw ExitCode.failure
    }
  }

  private func recover(_ address: String) throws {
    if let answer = try? Target("http://\(address)/v1/cluster").request("GET", patience: 2),
      let awaited = answer.body.withUnsafeBytes({ JSONValue.string("awaited_data", in: $0) })
    {
      return try stopWaiting(address, for: awaited)
    }
    let table: ClusterTable
    do { table = try ClusterTable(asking: address) } catch { throw ClientFailure(description: "\(error)") }
    print(table.lines(isColoured: false).joined(separator: "\n") + "\n")
    guard table.report.isStalled else { return print("Nothing waits for lost nodes.") }
    let silent = table.silent.sorted { $0.name < $1.name }
    let chosen = lost.isEmpty ? silent : silent.filter { lost.contains($0.name) || lost.contains($0.id) }
    for name in lost where !chosen.contains(where: { $0.name == name || $0.id == name }) {
      throw ClientFailure(description: "\(name) answers, or is no member: it isn't lost.")
    }
    guard !chosen.isEmpty else { throw ClientFailure(description: "All members answer: wait until they have met.") }
    for member in chosen {
      print("\(member.name) (\(member.http ?? "no address")) doesn't answer\(Recover.time(member.failedAttempts)).")
    }
    let names = chosen.map(\.name).joined(separator: ", ")
    print(
      """

      Going on without \(names) means:
      - writes that only \(names) had are missing for good; /v1/lost names the partitions (incomplete);
      - a process of theirs that still runs, cut off from here, takes no part any more: what it took since is lost. If a
        majority of the cluster is on its side, two clusters go on. So make sure that none runs.
      """)
    guard yes || confirm(names) else { throw ClientFailure(description: "Nothing was changed.") }
    try tell(chosen, table)
    try watch(address, without: chosen)
  }

  /// Lets a cluster go on that waits for a snapshot, or for the rest of one.
  private func stopWaiting(_ address: String, for awaited: String) throws {
    print("\(awaited)\n\nGoing on means that writes which are only in the missing data are lost.")
    guard yes || confirm("that data") else { throw ClientFailure(description: "Nothing was changed.") }
    let answer = try? Target("http://\(address)/v1/recover?data=true").request("POST", patience: 2)
    guard answer?.status == 204 else {
      throw ClientFailure(description: answer.map { problemDetail($0.body) } ?? "\(address) doesn't answer.")
    }
    print("The cluster goes on with the data that it has: see http://\(address)/v1/lost")
  }

  /// How long so many pings without an answer took: ten a second.
  private static func time(_ attempts: Int64) -> String { attempts < 10 ? "" : ", for \(attempts / 10) s now" }

  private func confirm(_ names: String) -> Bool {
    guard isatty(0) == 1 else {
      writeError("kvd: without a terminal, say --yes.\n")
      return false
    }
    print("Go on without \(names)? [y/N] ", terminator: "")
    fflush(nil)
    return ["y", "yes"].contains(readLine()?.lowercased() ?? "")
  }

  /// Tells every node that is left, since any of them may have to lead.
  private func tell(_ lost: [ClusterReport.Member], _ table: ClusterTable) throws {
    let ids = lost.map(\.id).joined(separator: ",")
    var refusal: String?
    var count = 0
    for address in table.addresses {
      guard let answer = try? Target("http://\(address)/v1/recover?lost=\(ids)").request("POST", patience: 2) else {
        refusal = refusal ?? "\(address) doesn't answer."
        continue
      }
      if answer.status == 200 { count += 1 } else { refusal = String(decoding: answer.body, as: UTF8.self) }
    }
    if count == 0 { throw ClientFailure(description: refusal ?? "no node was told") }
    print("Told \(count) node\(count == 1 ? "" : "s").")
  }

  /// Waits until every partition has an owner, which is none of the lost nodes.
  private func watch(_ address: String, without gone: [ClusterReport.Member]) throws {
    let ids = gone.map(\.id)
    for _ in 0..<(4 * Recover.patience) {
      usleep(250_000)
      guard let report = try? ClusterReport(asking: address), report.hasQuorum, report.ownerless == 0,
        !report.members.contains(where: { ids.contains($0.id) && $0.partitions > 0 })
      else { continue }
      return print("The cluster takes writes again. What may be missing: http://\(address)/v1/lost")
    }
    throw ClientFailure(
      description: "the cluster still waits: other nodes may be missing too, or not all that are left reach each other."
    )
  }
}
