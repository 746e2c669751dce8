import Dispatch
import Glibc
import KVClient
import Reactor
import Synchronization
import TLS
import Wire

/// Makes the load of a plan as Swift programs would: with the client library, in tasks of which each does one operation
/// after another.
package final class LibraryLoad: Sendable {
  private let plan: LoadPlan
  private let value: [UInt8]
  /// The first keys, made before the load begins: programs have theirs at hand.
  private let keys: [String]
  private static var maximumKeys: Int { 1 << 20 }
  /// Keys of one call.
  private let batch: Int
  private let tally = Mutex(LoadTally())
  /// Operations that are yet to begin.
  private let left = Atomic<Int>(0)
  /// When the last may begin, monotonic nanoseconds.
  private let end = Atomic<UInt64>(0)

  package init(_ plan: LoadPlan) {
    self.plan = plan
    value = RequestEncoder.value(plan.valueBytes)
    keys = (0..<min(plan.keys, Self.maximumKeys)).map { RequestEncoder.key(UInt64($0), prefix: plan.prefix) }
    // There is no call for many messages.
    batch = plan.workload == .append ? 1 : plan.batch
  }

  /// Connects, writes every key if the plan says so, and measures.
  ///
  /// - Throws: `KVError` if no node answers, `LoadFailure` if a key can't be written.
  package func measure() throws -> LoadResult {
    let outcome = Mutex<Result<LoadResult, any Error>?>(nil)
    let isDone = DispatchSemaphore(value: 0)
    Task {
      let result: Result<LoadResult, any Error>
      do { result = .success(try await run()) } catch { result = .failure(error) }
      outcome.withLock { $0 = result }
      isDone.signal()
    }
    isDone.wait()
    return try outcome.withLock { $0! }.get()
  }

  private func run() async throws -> LoadResult {
    var clients: [KVClient] = []
    var configuration = KVClient.Configuration(join: [plan.target.name])
    configuration.token = String(decoding: plan.token, as: UTF8.self)
    configuration.encryption = plan.tls.map { tls in
      ClientEncryption(serverName: tls.explicitName) { name in
        // The target is already resolved, so the library knows only the names that nodes advertise.
        try TLSSession(connecting: tls.context, serverName: JoinTargets.hasHostName(name) ? name : tls.serverName)
      }
    }
    for _ in 0..<plan.connections { clients.append(try await KVClient(configuration: configuration)) }
    defer { for client in clients { client.close() } }
    if plan.fills {
      let filled = try await run(clients, count: plan.keys, duration: .max / 4, depth: plan.fillPipeline, isFill: true)
      let lost = filled.tally.refused + filled.tally.unanswered
      guard lost == 0 else { throw LoadFailure(description: "\(lost) of \(plan.keys) keys could not be written") }
    }
    if plan.warmup > 0 { _ = try await run(clients, count: .max / 2, duration: plan.warmup, depth: plan.pipeline) }
    return try await run(clients, count: plan.records ?? .max / 2, duration: plan.duration, depth: plan.pipeline)
  }

  private func run(
    _ clients: [KVClient], count: Int, duration: UInt64, depth: Int, isFill: Bool = false
  ) async throws -> LoadResult {
    tally.withLock { $0 = LoadTally() }
    let server = ProcessUsage.cpuSeconds(plan.serverPIDs)
    let (began, cpu) = (Clock.monotonic(), clock())
    left.store(count, ordering: .relaxed)
    end.store(began + duration, ordering: .relaxed)
    let tasks = clients.count * max(1, isFill ? depth : depth / batch)
    await withTaskGroup(of: Void.self) { group in
      for number in 0..<tasks {
        let client = clients[number % clients.count]
        // On the client's own thread, as its manual advises for many small operations.
        group.addTask(executorPreference: client.executor) {
          await self.work(
            LibraryTask(client, self.plan, self.keys, number: number), of: count, isFill: isFill,
            watchdog: LoadWatchdog(start: began, duration: duration))
        }
      }
    }
    guard end.load(ordering: .relaxed) > 0 else {
      throw LoadFailure(description: "\(plan.target.name) has stopped responding")
    }
    let used = ProcessUsage.cpuSeconds(plan.serverPIDs)
    return LoadResult(
      tally: tally.withLock { $0 }, elapsed: max(1, Clock.monotonic() - began),
      clientSeconds: Double(clock() - cpu) / Double(CLOCKS_PER_SEC),
      serverSeconds: server.flatMap { before in used.map { $0 - before } })
  }

  /// One operation after another; of a fill, each key once.
  ///
  /// - Parameter total: operations of all tasks.
  private func work(_ task: consuming LibraryTask, of total: Int, isFill: Bool, watchdog: LoadWatchdog) async {
    var watchdog = watchdog
    let batch = isFill ? 1 : self.batch
    while true {
      let rest = left.subtract(batch, ordering: .relaxed).oldValue
      let began = Clock.monotonic()
      guard rest > 0, began < end.load(ordering: .relaxed) else { return }
      if began >= watchdog.deadline, watchdog.isStalled(completed: tally.withLock { $0.served }, at: began) {
        return end.store(0, ordering: .relaxed)
      }
      task.resume(after: total - rest)
      let (isWrite, status, count) =
        batch > 1
        ? await task.step(value, count: min(batch, rest))
        : await task.step(value, key: isFill ? UInt64(total - rest) : nil)
      let latency = Clock.monotonic() - began
      tally.withLock {
        $0.record(isWrite: isWrite, latency: latency, count: UInt64(count))
        if let status { $0.count(status: status, UInt64(count)) } else { $0.unanswered += UInt64(count) }
      }
    }
  }
}

/// What one task does to the map and the log that other loads use, too.
private struct LibraryTask {
  private let map: KVMap<[UInt8]>
  private let log: KVLog<[UInt8]>
  private let workload: LoadWorkload
  private let concern: KVConcern
  private let prefix: String
  private let keys: [String]
  private var random: SplitMix64
  private var chooser: KeyChooser

  /// - Parameters:
  ///   - keys: the first ones of the key space. Others are made when they are asked for.
  ///   - number: of the task, from 0 on.
  init(_ client: KVClient, _ plan: LoadPlan, _ keys: [String], number: Int) {
    map = client.map("default")
    log = client.log("load")
    concern = plan.syncs ? .synced : .majority
    (workload, prefix, self.keys) = (plan.workload, plan.prefix, keys)
    random = SplitMix64(seed: plan.seed &+ UInt64(number))
    chooser = KeyChooser(count: plan.keys, plan.distribution)
  }

  /// All tasks together go through the keys in order, if the plan says so, as the load generator does.
  mutating func resume(after operations: Int) { chooser.resume(after: operations) }

  /// The next key, or this one.
  private mutating func nextKey(_ key: UInt64? = nil) -> String {
    let number = key ?? chooser.next(&random)
    return number < keys.count ? keys[Int(number)] : RequestEncoder.key(number, prefix: prefix)
  }

  /// So many operations at once, all reads or all writes; fewer if a key came twice. The status is nil if there was no
  /// answer to one.
  @inline(__always)
  mutating func step(_ value: [UInt8], count: Int) async -> (isWrite: Bool, status: Int32?, count: Int) {
    let isWrite = random.below(100) >= UInt64(workload.reads)
    do {
      if isWrite {
        var values = [String: [UInt8]](minimumCapacity: count)
        for _ in 0..<count { values[nextKey()] = value }
        try await map.update(values, concern: concern)
        return (isWrite, 200, values.count)
      }
      var names: [String] = []
      names.reserveCapacity(count)
      for _ in 0..<count { names.append(nextKey()) }
      return (isWrite, try await map.values(for: names).contains { $0 != nil } ? 200 : 404, count)
    } catch KVError.refused(let status, _) {
      return (isWrite, Int32(status), count)
    } catch {
      return (isWrite, nil, count)
    }
  }

  /// The next operation, or a write of this key. Its status is nil if there was no answer.
  @inline(__always)
  mutating func step(_ value: [UInt8], key: UInt64?) async -> (isWrite: Bool, status: Int32?, count: Int) {
    let isWrite = key != nil || random.below(100) >= UInt64(workload.reads)
    let name = nextKey(key)
    do {
      if key == nil, workload == .append {
        try await log.append(value, concern: concern)
      } else if isWrite {
        try await map.update(name, to: value, concern: concern)
      } else if try await map[name] == nil {
        return (isWrite, 404, 1)
      }
      return (isWrite, 200, 1)
    } catch KVError.refused(let status, _) {
      return (isWrite, Int32(status), 1)
    } catch {
      return (isWrite, nil, 1)
    }
  }
}
