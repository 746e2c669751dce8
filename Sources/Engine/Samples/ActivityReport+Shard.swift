import Basics
import Wire

extension ActivityReport {
  /// Reports on one core, omitting the maps and logs that the request's prefixes don't cover.
  init(
    _ request: SummaryRequest, _ shard: borrowing Shard, _ table: borrowing Connections, _ largest: inout LargestKeys
  ) {
    self.init(node: shard.cluster.node)
    let (prefixes, second, wall) = (request.prefixes, shard.monotonic / 1_000_000_000, shard.wall)
    let requestsByClient = addTraffic(shard.activity.sampler, prefixes, now: shard.monotonic)
    let found = largest.report(prefixes, shard)
    (largestKeys, isScanning) = (found.keys, !found.isComplete)
    func isShown(_ event: RequestEvent) -> Bool {
      event.time + Limits.eventSeconds * 1000 > wall && event.target.isVisible(to: prefixes)
    }
    slow = shard.activity.slow.events.reversed().filter(isShown)
    failed = shard.activity.failed.events.reversed().filter(isShown)
    // Connections and the counters belong to no map, so a limited token gets only what its own events show.
    guard prefixes.contains([]) else {
      func isRecent(_ event: RequestEvent) -> Bool { event.time + UInt64(Limits.activitySeconds) * 1000 > wall }
      (slowCount, failedCount) = (UInt64(slow.count(where: isRecent)), UInt64(failed.count(where: isRecent)))
      return
    }
    slowCount = UInt64(shard.activity.slow.recentCount(second: second))
    failedCount = UInt64(shard.activity.failed.recentCount(second: second))
    var top = TopList<Client>(capacity: max(1, request.limit))
    for index in 0..<table.high {
      let connection = table.slots + index
      guard connection.pointee.state == .open, !connection.pointee.isNode else { continue }
      connections += 1
      let client = Client(connection, requests: requestsByClient[connection.pointee.address] ?? 0, shard)
      top.add(client, rank: client.rank)
    }
    clients = top.items
  }

  /// Aggregates the samples. Returns the estimated requests of each connection.
  mutating func addTraffic(_ sampler: borrowing RequestSampler, _ prefixes: [[UInt8]], now: UInt64)
    -> [PeerAddress: UInt64]
  {
    let window = UInt64(Limits.activitySeconds) * 1_000_000_000
    let (samples, isComplete) = sampler.samples(since: now - min(now, window))
    // If the oldest samples were overwritten, the others represent the whole window.
    let covered = isComplete ? window : max(now - (samples.last?.time ?? 0), 1_000_000_000)
    var byClient: [PeerAddress: UInt64] = [:]
    // Most keys have one sample. More of those than a list has rows would only be discarded, so they are not copied.
    var counts: [UInt16] = Array(repeating: 0, count: 16 * Limits.keptSamples)
    func bucket(_ hash: UInt64) -> Int { Int(hash % UInt64(16 * Limits.keptSamples)) }
    for sample in samples { counts[bucket(sample.hash)] += 1 }
    var singles: Int = 0
    var (keyTable, mapTable): (TrafficTable, TrafficTable) = (TrafficTable(), TrafficTable())
    var (container, containerHash, isVisible): (RequestTarget, UInt64, Bool) = (RequestTarget(), 0, false)
    for (index, sample) in samples.enumerated() {
      if index == 0 || !sampler.haveSameMap(sample, samples[index - 1]) {
        container = sampler.target(of: sample).container
        let seed: UInt64 = container.isLog ? 1 : 0
        containerHash = container.name.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: seed) }
        isVisible = container.isVisible(to: prefixes)
      }
      guard isVisible else { continue }
      let weight = UInt64((Double(sample.weight) * Double(window) / Double(covered)).rounded())
      var row = Traffic(
        target: RequestTarget(), hash: containerHash, reads: sample.isWrite ? 0 : weight,
        writes: sample.isWrite ? weight : 0, writtenBytes: weight &* UInt64(sample.bytes), samples: 1,
        client: sample.client, clientRequests: weight)
      requests += weight
      byClient[sample.client, default: 0] += weight
      mapTable.add(row, target: container)
      let isSingle: Bool = counts[bucket(sample.hash)] == 1
      guard !container.isLog, !isSingle || singles < Limits.activityRows else { continue }
      if isSingle { singles += 1 }
      row.hash = sample.hash
      keyTable.add(row, target: sampler.target(of: sample))
    }
    hotKeys = Self.combine(keyTable.rows.filter { !$0.target.key.isEmpty })
    maps = Self.combine(mapTable.rows)
    return byClient
  }
}

/// The sums of the samples of each target and client.
private struct TrafficTable {
  private(set) var rows: [ActivityReport.Traffic] = []
  private var indices: [UInt64: Int] = [:]

  /// Copying a target is expensive, so it is evaluated only for a new row.
  mutating func add(_ row: ActivityReport.Traffic, target: @autoclosure () -> RequestTarget) {
    let identity: UInt64 = row.hash ^ (row.client.high &* 0x9E37_79B9_7F4A_7C15 &+ row.client.low)
    if let index: Int = indices[identity] {
      rows[index].add(row)
      rows[index].clientRequests = rows[index].requests
    } else {
      indices[identity] = rows.count
      rows.append(row)
      rows[rows.count - 1].target = target()
    }
  }
}

extension ActivityReport.Client {
  fileprivate init(_ connection: UnsafeMutablePointer<Connection>, requests: UInt64, _ shard: borrowing Shard) {
    let (now, threshold) = (shard.monotonicMilliseconds, UInt64(shard.limits.slowRequest))
    func elapsed(_ time: UInt64) -> UInt64 { now - min(now, time) }
    let output = connection.pointee.output
    let unsent = output.unsent + (output.inFlight.map { $0.pointee.tailCount - $0.pointee.tailSent } ?? 0)
    self.init(
      node: shard.cluster.node, address: connection.pointee.address, isBinary: connection.pointee.peer != nil,
      state: .idle, age: elapsed(connection.pointee.openedAt), idle: elapsed(connection.pointee.activity), stalled: 0,
      requests: requests, pending: UInt64(clamping: output.gaps), unsentBytes: UInt64(clamping: unsent))
    let isReceiving = connection.pointee.phase != .idle && !connection.pointee.isBlocked
    if output.inFlight != nil, elapsed(connection.pointee.sendStart) >= threshold {
      (state, stalled) = (.reading, elapsed(connection.pointee.sendStart))
    } else if isReceiving, elapsed(connection.pointee.phaseStart) >= threshold {
      (state, stalled) = (.sending, elapsed(connection.pointee.phaseStart))
    } else if connection.pointee.stream != 0 {
      state = .streaming
    } else if idle < 1000 {
      state = .active
    } else if pending > 0 {
      state = .waiting
    }
  }
}
