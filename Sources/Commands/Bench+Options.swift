import CommandSupport
import Load
import Reactor
import TLS
import Wire

extension Bench {
  /// Every permutation of the lists. Sizes and keys change slowest, since each change may need a fill.
  func plans() throws(ReactorError) -> [LoadPlan] {
    let sizes = try list(valueSize ?? "100", "value-size", Bench.size, 0...(1 << 30))
    let numbers = try optionals(records ?? (servers == nil ? nil : "1M"), "records", 0...1_000_000_000_000)
    let spaces = try optionals(keys ?? (servers == nil ? "1000" : nil), "keys", 1...1_000_000_000_000)
    let workloads = try names(servers == nil ? workload : "put").map(workload(named:))
    let counts = try list(connections ?? (servers == nil ? "50" : "1"), "connections", Int.init, 1...60_000)
    let depths = try list(pipeline ?? (servers == nil ? "1" : "4096"), "pipeline", Int.init, 1...65_536)
    let rates = try optionals(rate, "rate", 1...100_000_000)
    let frame = try base()
    let batches = try list(batch ?? (servers == nil ? "1" : "64"), "batch", Int.init, 1...65_535)
    let answers = try names(answer).map(answerLevel(named:))
    guard frame.wire != .nats || workloads == [.append] else {
      throw wrong("workload", "append with the nats protocol", workload)
    }
    guard frame.wire != .memcached || !workloads.contains(.append) else {
      throw wrong("workload", "get, put or mixed with the memcached protocol", workload)
    }
    guard frame.wire == .binary || answers == [.reply] && (batches == [1] || servers != nil) else {
      throw ReactorError(.badAddress, "--answer and --batch require the binary protocol.")
    }
    guard frame.wire == .binary || !countsOnce else {
      throw ReactorError(.badAddress, "--idempotent requires the binary protocol.")
    }
    guard answers == [.reply] || servers == nil else {
      throw ReactorError(.badAddress, "--answer cannot be combined with --servers.")
    }
    var plan = frame
    if let largestValue {
      guard let largest = Bench.size(largestValue), largest >= max(1, sizes.max()!), largest <= LoadPlan.mostMixedBytes
      else { throw wrong("largest-value", "a size from --value-size to 16KiB", largestValue) }
      guard frame.wire != .binary, !workloads.contains(.append) else {
        throw ReactorError(.badAddress, "--largest-value requires a text protocol and a workload other than append.")
      }
      plan.largestValue = largest
    }
    var plans: [LoadPlan] = []
    for size in sizes {
      plan.valueBytes = size
      for space in spaces {
        for workload in workloads {
          plan.workload = workload
          for count in counts {
            plan.connections = count
            for depth in depths {
              plan.pipeline = depth
              for records in numbers {
                plan.records = records
                plan.keys = space ?? max(1, records ?? 1)
                for rate in rates {
                  plan.rate = rate.map(Double.init)
                  plans.append(plan)
                }
              }
            }
          }
        }
      }
    }
    return plans.flatMap { plan in
      batches.flatMap { batch in
        answers.map { answer in
          var plan = plan
          plan.batch = plan.wire == .binary ? min(batch, plan.pipeline) : 1
          plan.answer = answer
          return plan
        }
      }
    }
  }

  /// What all plans have in common.
  private func base() throws(ReactorError) -> LoadPlan {
    let standard = wire == .binary || client == .swift ? "kvd://127.0.0.1:3100" : "http://127.0.0.1:3000"
    let target = try LoadTarget(url ?? standard)
    let wire = self.wire ?? (servers == nil ? target.wire : .binary)
    guard client == .own || wire == .binary && servers == nil && rate == nil && answer == "reply" else {
      throw ReactorError(
        .badAddress, "--client swift requires the binary protocol, without --servers, --rate or --answer.")
    }
    guard wire != .binary || target.path == "/" else {
      throw wrong("url", "a URL without a path for the binary protocol", url ?? "")
    }
    var plan = LoadPlan(target: target, wire: wire, backend: try ReactorProbe.choose(io).backend)
    plan.allowsFallback = io == .auto
    plan.duration = try nanoseconds(duration ?? (records == nil && servers == nil ? "10s" : "365d"), "duration")
    plan.serverPIDs = try optionals(serverPID, "server-pid", 1...(1 << 30)).compactMap { $0 }
    plan.distribution = try keyDistribution()
    plan.prefix = try checkedPrefix()
    plan.warmup = try nanoseconds(warmup, "warmup")
    plan.fills = fill
    plan.seed = seed
    plan.maker = client
    plan.slides = sliding || servers != nil
    plan.countsOnce = countsOnce
    plan.syncs = sync.isOn
    guard !plan.syncs || servers == nil && (wire == .http || wire == .binary) else {
      throw ReactorError(.badAddress, "--sync requires HTTP or the binary protocol, without --servers.")
    }
    // Nodes that it starts ask for none.
    if servers == nil, wire == .http || wire == .binary {
      do { plan.token = try ClientToken.current() } catch { throw ReactorError(.badAddress, error.description) }
    }
    guard wait == 0 || wire == .resp && workload == "put" && (1...100).contains(wait) else {
      throw wrong("wait", "a number of replicas from 1 to 100, with --protocol resp and --workload put", "\(wait)")
    }
    plan.waits = wait
    if target.usesTLS, servers == nil {
      do {
        let context = try ClientTLS.files.context()
        plan.tls = LoadTLS(context: context, serverName: ClientTLS.serverName, host: target.hostName)
      } catch {
        throw ReactorError(.badAddress, "TLS cannot be enabled: \(error).")
      }
    }
    let canAskOwners = wire == .http && target.path == "/" && servers == nil && distribution != "sequential"
    guard !asksOwners || canAskOwners else {
      throw ReactorError(
        .badAddress, "--to-owners requires an HTTP URL without a path, and the uniform or zipf distribution.")
    }
    return plan
  }

  private func names(_ text: String) -> [Substring] { text.split(separator: ",", omittingEmptySubsequences: false) }

  private func answerLevel(named name: Substring) throws(ReactorError) -> AnswerLevel {
    switch name {
    case "none": return .none
    case "ack": return .ack
    case "reply": return .reply
    default: throw wrong("answer", "a list of none, ack and reply", String(name))
    }
  }

  private func workload(named name: Substring) throws(ReactorError) -> LoadWorkload {
    switch name {
    case "get": return .get
    case "put": return .put
    case "append": return .append
    case "mixed":
      guard (0...100).contains(reads) else { throw wrong("reads", "a percentage from 0 to 100", "\(reads)") }
      return .mixed(reads: reads)
    default: throw wrong("workload", "a list of get, put, append and mixed", String(name))
    }
  }

  private func keyDistribution() throws(ReactorError) -> KeyDistribution {
    switch distribution {
    case "uniform": return .uniform
    case "sequential": return .sequential
    case "zipf":
      guard zipfExponent > 0 && zipfExponent <= 10 else {
        throw wrong("zipf-exponent", "a number above 0 and up to 10", "\(zipfExponent)")
      }
      return .zipf(exponent: zipfExponent)
    default: throw wrong("distribution", "uniform, zipf or sequential", distribution)
    }
  }

  private func checkedPrefix() throws(ReactorError) -> String {
    let plain = keyPrefix.utf8.allSatisfy {
      UInt8(ascii: "a")...UInt8(ascii: "z") ~= $0 | 0x20 || UInt8(ascii: "0")...UInt8(ascii: "9") ~= $0
        || "-._~:/?&=".utf8.contains($0)
    }
    guard plain && keyPrefix.utf8.count <= 200 else {
      throw wrong("key-prefix", "up to 200 letters, digits and -._~:/?&=", keyPrefix)
    }
    return keyPrefix
  }

  func list(
    _ text: String, _ name: String, _ parse: (String) -> Int?, _ range: ClosedRange<Int>
  ) throws(ReactorError) -> [Int] {
    var values: [Int] = []
    for item in text.split(separator: ",", omittingEmptySubsequences: false) {
      guard let value = parse(String(item)), range.contains(value) else {
        throw wrong(name, "comma-separated numbers from \(range.lowerBound) to \(range.upperBound)", text)
      }
      values.append(value)
    }
    return values
  }

  /// The same for an option that may be left out: one run without it.
  private func optionals(
    _ text: String?, _ name: String, _ range: ClosedRange<Int>
  ) throws(ReactorError) -> [Int?] {
    guard let text else { return [nil] }
    return try list(text, name, Bench.count, range)
  }

  /// A number of things: 1000, 1k, 10M.
  private static func count(_ text: String) -> Int? {
    let factor = text.hasSuffix("k") ? 1_000 : text.hasSuffix("M") ? 1_000_000 : 1
    let (count, overflow) = (Int(factor == 1 ? text : String(text.dropLast())) ?? -1).multipliedReportingOverflow(
      by: factor)
    return overflow || count < 0 ? nil : count
  }

  /// Bytes: 100, 4k, 1MiB.
  private static func size(_ text: String) -> Int? {
    var text = text
    return text.withUTF8 { bytes in
      bytes.baseAddress.flatMap { Text.parseSize($0, bytes.count) }.map(Int.init)
    }
  }

  private func nanoseconds(_ text: String, _ name: String) throws(ReactorError) -> UInt64 {
    var copy = text
    let milliseconds = copy.withUTF8 { bytes in bytes.baseAddress.flatMap { Text.parseDuration($0, bytes.count) } }
    guard let milliseconds, milliseconds <= 365 * 86_400_000 else {
      throw wrong(name, "a duration such as 500ms or 10s", text)
    }
    return milliseconds * 1_000_000
  }

  private func wrong(_ name: String, _ wanted: String, _ text: String) -> ReactorError {
    ReactorError(.badAddress, "--\(name) expects \(wanted), not \"\(text)\".")
  }
}
