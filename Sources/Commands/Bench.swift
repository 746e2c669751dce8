import ArgumentParser
import CommandSupport
import Glibc
import Load
import Reactor
import Wire

/// `kvd bench`: the load generator.
struct Bench: ClientCommand {
  static let configuration = CommandConfiguration(
    abstract: "Generate load and measure a server's throughput and latency.",
    discussion: """
      Options that accept a list, such as --connections 1,50, run every combination.

      With --servers, the command starts that many local nodes, stores --records (1M) records, and overwrites them \
      three times: without responses (tacks), with acknowledgements (yacks), and with replies (sacks). This is fero's \
      benchmark, for example: kvd bench -m 10,100,1000 -r 1000000 -l 1 -c 1

      By default the load is a closed loop: each connection sends --pipeline requests and waits for their responses. \
      With --rate, requests follow a fixed schedule and latency is measured from the scheduled time, so server stalls \
      are fully counted. A single thread generates the load.
      """)

  @Option(
    help: """
      Server URL: http://host:port with an optional path before the keys, kvd://host:port for the binary protocol, \
      redis://host:port; with TLS: https://, kvds://, rediss://. \
      (default: http://127.0.0.1:3000, or kvd://127.0.0.1:3100)
      """)
  var url: String?
  @Option(name: .customLong("protocol"), help: "http, binary, resp, memcached or nats. (default: from the URL)")
  var wire: LoadProtocol?
  @Option(
    help: """
      Load generator: own, or swift for the Swift client library, with --connections clients and --pipeline tasks per \
      client. Binary protocol only.
      """)
  var client = LoadMaker.own
  @Flag(
    name: .customLong("to-owners"),
    help: "Connect to all nodes, and send each request to the owner of its key. HTTP only.")
  var asksOwners = false
  @Option(name: [.short, .long], help: "List of get, put, append (to an ordered log) and mixed.") var workload = "get"
  @Option(help: "Percentage of reads in the mixed workload.") var reads = 90
  @Option(
    name: [.short, .long],
    help: "List of key space sizes, such as 1000,10M. (default: 1000; with --servers, the number of records)")
  var keys: String?
  @Option(help: "Key distribution: uniform, zipf or sequential.") var distribution = "uniform"
  @Option(name: .customLong("zipf-exponent"), help: "Skew of the zipf distribution.") var zipfExponent = 0.99
  @Option(name: .customLong("key-prefix"), help: "Key prefix, followed by 12 digits.") var keyPrefix = "key-"
  @Option(
    name: [.customShort("m"), .customLong("value-size")],
    help: "List of value sizes, such as 100,4k,1MiB. (default: 100)")
  var valueSize: String?
  @Option(help: "Same as --value-size, but implies --servers 1 unless a server is specified.") var messages: String?
  @Option(help: "Vary value sizes from --value-size up to this size, at most 16KiB. Text protocols only.")
  var largestValue: String?
  @Option(
    name: [.customShort("l"), .long], help: "List of connection counts. (default: 50; with --servers, 1)")
  var connections: String?
  @Option(
    name: [.short, .long],
    help: "List of pipeline depths: requests in flight per connection. (default: 1; with --servers, 4096)")
  var pipeline: String?
  @Flag(help: "In a closed loop, refill the pipeline when it is half empty.") var sliding = false
  @Option(help: "Binary protocol: list of requests per frame. (default: 1; with --servers, 64)")
  var batch: String?
  @Option(help: "Binary protocol: list of response levels for writes: none, ack, reply.") var answer = "reply"
  @Flag(
    name: .customLong("idempotent"),
    help: "Binary protocol: send an idempotency key with each write.")
  var countsOnce = false
  @OptionGroup var sync: SyncOption
  @Option(help: "RESP: follow each write with a WAIT for this many replicas.") var wait = 0
  @Option(
    name: [.customShort("c"), .long],
    help: "List of node counts. Starts that many local single-core nodes, and uses them instead of --url.")
  var servers: String?
  @Option(help: "List of total request rates per second, for an open loop.") var rate: String?
  @Option(name: [.short, .long], help: "List of request counts to send, instead of running for a duration.")
  var records: String?
  @Option(
    name: [.short, .long], help: "Duration of each run, such as 10s or 500ms. (default: 10s, or until --records)")
  var duration: String?
  @Option(help: "Warm-up time, which is not measured.") var warmup = "0s"
  @Flag(help: "Write every key before the first run, and whenever the keys or value sizes change.") var fill = false
  @Option(help: "Seed for the random choice of keys.") var seed: UInt64 = 1
  @Option(name: .customLong("server-pid"), help: "List of server process IDs whose CPU time is reported.")
  var serverPID: String?
  @Option(help: "I/O backend: auto, io_uring or epoll.") var io = ReactorProbe.Preference.auto
  @Flag(help: "Print one line of JSON for each run instead of text.") var json = false
  @OptionGroup var connection: NodeOptions

  /// The URL of the server to load.
  private func serverURL() throws -> String? {
    guard url == nil || connection.node == nil else { throw ValidationError("Use either --url or --node.") }
    guard url == nil, servers == nil, let node = try connection.explicitAddress() else { return url }
    guard wire == .binary || client == .swift else { return node.url }
    let scheme = node.usesTLS ? "kvds" : "kvd"
    guard node.authority.hasSuffix(":3000") else {
      throw ValidationError("Specify the binary protocol's port with --url \(scheme)://host:port.")
    }
    return "\(scheme)://\(node.authority.dropLast(4))3100"
  }

  /// Whether to run fero's benchmark, which starts its own server, although `--servers` is missing.
  ///
  /// `-m` loads the local node if there is one, as it always has.
  private func startsOwnServer() throws -> Bool {
    if messages != nil { return true }
    let options = ProgramArguments.all.filter { $0.hasPrefix("-") }.map { String($0.prefix { $0 != "=" }) }
    guard options.contains("-m"), Swift.Set(options).isSubset(of: ["-m", "-r", "-l", "--json"]) else { return false }
    do { _ = try plans() } catch { throw ValidationError(error.sentence) }
    do {
      _ = try NodeAddress.local.target("/livez").request("GET", patience: 2, sendsToken: false)
    } catch let error as ReactorError where error.errno == ECONNREFUSED {
      return true
    }
    printNotice("using the node at \(NodeAddress.local). For fero's benchmark, which starts its own, add -c 1.")
    return false
  }

  func execute() throws {
    var resolved = self
    guard valueSize == nil || messages == nil else { throw ValidationError("Use either --value-size or --messages.") }
    (resolved.url, resolved.valueSize) = (try serverURL(), valueSize ?? messages)
    if resolved.url == nil, servers == nil, try resolved.startsOwnServer() { resolved.servers = "1" }
    try resolved.measure()
  }

  private func measure() throws {
    let plans: [LoadPlan]
    var counts: [Int] = []
    do throws(ReactorError) {
      plans = try self.plans()
      if let servers { counts = try list(servers, "servers", Int.init, 1...64) }
    } catch {
      throw ValidationError(error.sentence)
    }
    do {
      guard client == .own else { return try runLibrary(plans) }
      SignalSource.ignoreBrokenPipes()
      _ = DescriptorLimit.raise()
      let signals = try SignalSource.block([SIGINT, SIGTERM])
      if counts.isEmpty { try run(plans, signals) } else { try run(plans, servers: counts, signals) }
    } catch let code as ExitCode {
      throw code
    } catch {
      writeError("kvd bench: \(error)\n")
      throw ExitCode.failure
    }
  }

  /// Runs one plan after another; prints each report as soon as it is there.
  private func run(_ plans: [LoadPlan], _ signals: borrowing SignalSource) throws {
    var rows: [String] = []
    var hasFailed = false
    var filled: (keys: Int, valueBytes: Int)?
    let owners = asksOwners ? try KeyOwners(asking: plans[0].target) : nil
    for var plan in plans {
      if let owners {
        plan.target = plan.target.spread(over: owners)
        plan.owners = owners
      }
      var generator = try LoadGenerator(plan, signals)
      try generator.connect()
      if plan.fills && filled ?? (0, 0) != (plan.keys, plan.valueBytes) {
        try generator.fill()
        filled = (plan.keys, plan.valueBytes)
      }
      if plan.duration > 0 && plan.records != 0 {
        if plan.warmup > 0 { try generator.warmUp() }
        let report = LoadReport(plan: plan, result: try generator.measure())
        try StandardOutput.write(json ? report.json : report.text)
        rows.append(report.row)
        hasFailed = hasFailed || report.hasFailed
        if plan.wire == .http, let status = report.rejection { explainRejection(status, by: plan.target) }
      }
      if generator.isInterrupted { throw ExitCode(130) }
    }
    if !json && rows.count > 1 { try StandardOutput.write("\n" + LoadReport.tableHead + rows.joined()) }
    if hasFailed { throw Self.noSuccess }
  }

  private static var noSuccess: LoadFailure { LoadFailure(description: "every request of a run failed") }

  /// Prints the reason if the server rejects every request. The load generator does not read response bodies.
  private func explainRejection(_ status: Int, by target: LoadTarget) {
    let response = try? Target("\(target.httpURL)/v1/cluster").request("GET", patience: 2)
    guard let response, response.status == status else { return }
    printNotice(response.failure(from: target.httpURL).description)
  }

  /// Runs one plan after another with the client library.
  private func runLibrary(_ plans: [LoadPlan]) throws {
    var hasFailed = false
    for plan in plans {
      let load = LibraryLoad(plan)
      let report = LoadReport(plan: plan, result: try load.measure())
      try StandardOutput.write(json ? report.json : report.text)
      hasFailed = hasFailed || report.hasFailed
    }
    if hasFailed { throw Self.noSuccess }
  }

  /// Runs every plan on as many fresh servers as each count says, once for each level of answer that the protocol has.
  private func run(_ plans: [LoadPlan], servers counts: [Int], _ signals: borrowing SignalSource) throws {
    var hasFailed = false
    for var plan in plans {
      for count in counts {
        let servers = try LocalServers(count)
        plan.target = LoadTarget(plan.wire == .binary ? servers.peers : servers.clients, plan.wire)
        plan.serverPIDs = servers.pids
        var report = RecordsReport(servers: count, stable: servers.stableAfter, plan: plan)
        for answer in plan.wire == .binary ? [AnswerLevel.none, .ack, .reply] : [.reply] {
          plan.answer = answer
          let began = Clock.monotonic()
          var generator = try LoadGenerator(plan, signals)
          try generator.connect()
          let connected = Clock.monotonic() - began
          // The first to come would pay for memory that the kernel hands out, and the others not.
          if report.runs.isEmpty { try generator.fill() }
          report.runs.append((answer, connected, try generator.measure()))
          if generator.isInterrupted { throw ExitCode(130) }
        }
        try StandardOutput.write(json ? report.json : report.text)
        hasFailed = hasFailed || report.hasFailed
      }
    }
    if hasFailed { throw Self.noSuccess }
  }
}

extension LoadProtocol: ExpressibleByArgument {}
extension LoadMaker: ExpressibleByArgument {}
extension ReactorProbe.Preference: ExpressibleByArgument {}
