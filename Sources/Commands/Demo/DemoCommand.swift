import ArgumentParser
import CommandSupport
import Glibc
import Reactor

/// `kvd demo`: runs a local cluster to experiment with.
struct DemoCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "demo", abstract: "Run a three-node cluster with sample data on this machine.",
    discussion: """
      Type kill to crash a node and watch the failover, and start to restart it. Ctrl-C stops all nodes and discards \
      their data. The nodes listen only on 127.0.0.1 and ignore KVD_* variables.
      """)
  @Option(help: "First of the three HTTP ports; 0 for any. (default: 3000, or any if those are in use)")
  var port: UInt16?

  func validate() throws {
    guard port ?? 0 <= UInt16.max - 2 else { throw ValidationError("--port must be at most \(UInt16.max - 2).") }
  }

  func execute() throws {
    let selectedNode = (try? NodeOptions.parse([]).address())?.authority
    DemoCluster.clearEnvironment()
    var session = DemoSession(cluster: try DemoCluster(firstPort: port), selectedNode: selectedNode)
    try session.run()
  }
}

/// The event loop of the demo: reads the user's commands, generates load, and reports what the cluster does.
private struct DemoSession {
  private let cluster: DemoCluster
  /// The node that other commands in the user's environment connect to.
  private let selectedNode: String?
  private var workload = DemoWorkload()
  private var stopSignals = sigset_t()
  private var input: [UInt8]? = []
  private var hasData = false
  /// The nodes whose failover or restart is awaited, and since when (monotonic nanoseconds).
  private var failing: [String: UInt64] = [:]
  private var starting: [String: UInt64] = [:]

  private static var commands: String {
    """
      kill [NAME]     crash a node, as kill -9 does
      start [NAME]    restart a node
      status          list the nodes
      quit            stop all nodes, as Ctrl-C does
    """
  }

  init(cluster: DemoCluster, selectedNode: String?) {
    self.cluster = cluster
    self.selectedNode = selectedNode
    sigemptyset(&stopSignals)
    for number in [SIGINT, SIGTERM, SIGHUP] { sigaddset(&stopSignals, number) }
  }

  mutating func run() throws {
    sigprocmask(SIG_BLOCK, &stopSignals, nil)
    // In the background, reading from the terminal then fails instead of suspending the demo and its nodes.
    signal(SIGTTIN, SIG_IGN)
    defer { for node in cluster.nodes { node.process = nil } }
    try say("Starting three nodes...")
    guard try startCluster() else { return }
    try say(introduction)
    while try readCommands(), !isInterrupted() {
      try observe()
      if hasData { workload.advance(cluster.running) }
    }
    for node in cluster.nodes { node.process = nil }
    try say("Stopped all nodes.")
  }

  private func say(_ text: String) throws { try StandardOutput.write(text + "\n") }

  private func isInterrupted() -> Bool {
    var (signals, timeout) = (stopSignals, timespec())
    return sigtimedwait(&signals, nil, &timeout) > 0
  }

  /// Returns false if it was interrupted.
  private mutating func startCluster() throws -> Bool {
    for node in cluster.nodes { try cluster.start(node) }
    let deadline = Clock.monotonic() + 60_000_000_000
    while !cluster.nodes.allSatisfy(\.isReady) {
      if isInterrupted() { return false }
      if let node = cluster.nodes.first(where: { $0.process?.hasExited == true }) {
        throw ClientFailure(description: "node \(node.name) exited during startup.")
      }
      guard Clock.monotonic() < deadline else { throw ClientFailure(description: "the nodes did not become ready.") }
      usleep(20_000)
    }
    try DemoWorkload.seed(cluster.nodes[0].address)
    hasData = true
    return true
  }

  private var introduction: String {
    let first = cluster.nodes[0].address
    let nodes = cluster.nodes.map { "\($0.name) \($0.address)" }.joined(separator: ", ")
    return """

      Dashboard: \(first.url)/
      Nodes:     \(nodes)

      Try this in another terminal:
      \(selectedNode == first.authority ? "" : "  export KVD_NODE=\(first)\n")  kvd ls
        kvd keys --map users
        kvd get ada --map users
        kvd incr visits
        kvd log tail orders
        kvd watch sessions
        curl \(first.url)/greeting

      Type a command here:
      \(Self.commands)

      """
  }

  /// Waits briefly for input and executes complete lines. Returns false to quit.
  private mutating func readCommands() throws -> Bool {
    var descriptor = pollfd(fd: input == nil ? -1 : 0, events: Int16(POLLIN), revents: 0)
    guard poll(&descriptor, 1, 100) > 0, let earlier = input else { return true }
    // After the end of the input, the demo runs until it gets a signal.
    let bytes = (try? StandardInput.readSome(atMost: 4096)) ?? []
    var lines = (earlier + (bytes.isEmpty ? [10] : bytes)).split(separator: 10, omittingEmptySubsequences: false)
    let incomplete = Array(lines.removeLast().prefix(4096))
    input = bytes.isEmpty ? nil : incomplete
    for line in lines {
      let words = String(decoding: line, as: UTF8.self).lowercased().split(whereSeparator: \.isWhitespace)
      guard try execute(words.map(String.init)) else { return false }
    }
    return true
  }

  private mutating func execute(_ words: [String]) throws -> Bool {
    let named = cluster.nodes.filter { words.dropFirst().contains($0.name) }
    switch words.first {
    case nil: break
    case "quit", "q", "exit": return false
    case "status", "ls": try showStatus()
    case "kill", "start", "restart":
      if named.count < words.count - 1 {
        try say("Unknown node. The nodes are \(cluster.nodes.map(\.name).joined(separator: ", ")).")
      } else if words[0] == "kill" {
        // The first node serves the dashboard, so it goes last.
        try kill(named.isEmpty ? cluster.running.suffix(1) : named)
      } else {
        try start(named.isEmpty ? cluster.nodes : named)
      }
    default: try say("Commands:\n\(Self.commands)")
    }
    return true
  }

  private mutating func kill(_ nodes: [DemoNode]) throws {
    let running = nodes.filter { $0.process != nil }
    if running.isEmpty { try say("Already down. Type start to restart it.") }
    for node in running { try markDown(node, "Killed \(node.name).") }
  }

  private mutating func markDown(_ node: DemoNode, _ message: String) throws {
    node.process = nil
    (failing[node.name], starting[node.name]) = (Clock.monotonic(), nil)
    switch cluster.running.count {
    case 0:
      hasData = false
      try say("\(message) No node is left, so the data is gone. Type start for a new cluster.")
    case 1: try say("\(message) One node of three is not a majority, so writes fail. Type start to recover.")
    default:
      let dashboard = node === cluster.nodes[0] ? " The dashboard is also at \(cluster.running[0].address.url)/" : ""
      try say(message + dashboard)
    }
  }

  private mutating func start(_ nodes: [DemoNode]) throws {
    let stopped = nodes.filter { $0.process == nil }
    if stopped.isEmpty { try say("Already running.") }
    for node in stopped {
      try cluster.start(node)
      (failing[node.name], starting[node.name]) = (nil, Clock.monotonic())
      try say("Starting \(node.name)...")
    }
  }

  private func showStatus() throws {
    for node in cluster.running {
      guard let table = try? ClusterTable(asking: node.address.description) else { continue }
      return try say(table.lines(isColoured: false).joined(separator: "\n"))
    }
    try say("No node is responding.")
  }

  /// Reports nodes that have exited, completed failovers, and nodes that have become ready.
  private mutating func observe() throws {
    func elapsed(since start: UInt64) -> String { "\(Double((Clock.monotonic() - start) / 100_000_000) / 10) s" }
    for node in cluster.running where node.process?.hasExited == true { try markDown(node, "\(node.name) has exited.") }
    if cluster.running.count == 2, let (name, start) = failing.first,
      let report = try? ClusterReport(asking: cluster.running[0].address.description), report.hasQuorum,
      report.ownerless == 0, !report.members.contains(where: { $0.name == name && $0.partitions > 0 })
    {
      failing[name] = nil
      let others = cluster.running.map(\.name).joined(separator: " and ")
      try say(
        "Failover complete after \(elapsed(since: start)): \(others) serve all keys. Type start to restart \(name).")
    }
    for node in cluster.running {
      guard let start = starting[node.name], node.isReady else { continue }
      if !hasData { hasData = (try? DemoWorkload.seed(node.address)) != nil }
      starting[node.name] = nil
      try say("\(node.name) is ready after \(elapsed(since: start)).")
    }
  }
}
