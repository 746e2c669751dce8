import Wire

extension Endpoint {
  /// Metrics for Prometheus.
  static let metrics = Endpoint(path: "metrics", route: .metrics) { (core, request) throws(Problem) in
    core.startMetrics(request.entry)
  }
}

extension Core {
  /// Samples all cores, then responds with `/metrics` or `/v1/cluster`.
  mutating func startMetrics(_ entry: BatchEntry, kind: Gather.Kind = .metrics, showsData: Bool = false) {
    let gather = Gather(entry, kind: kind, expected: shard.coreCount - 1)
    gather.showsData = showsData
    if kind == .metrics { gather.contentType = ContentType.metrics }
    gather.values = MetricsSum(withDigests: kind == .cluster)
    sampleMetrics(withDigests: kind == .cluster).withUnsafeBytes { gather.values!.add($0) }
    broadcast(gather, GatherRequest(), map: [])
    finishIfDone(gather)
  }

  /// Returns this core's sample for `MetricsSum.add`.
  mutating func sampleMetrics(withDigests: Bool) -> [UInt8] {
    var metrics = CoreMetrics(shard, links, resources.datagrams, commits: &resources.commitCount)
    metrics.set(.connections, connections.open)
    metrics.set(.waiting, operations.postponed.count)
    metrics.set(.lost, replicator.lostWrites)
    guard withDigests else { return metrics.bytes }
    return metrics.bytes + resources.digests.sample(&shard, slot: replicator.ownSlot).bytes
  }
}

/// The sum of the samples of all cores.
struct MetricsSum {
  private var metrics = CoreMetrics()
  private var digests: DigestTable?

  /// - Parameter withDigests: whether the samples include digests, which `clusterText` requires.
  init(withDigests: Bool) { digests = withDigests ? DigestTable() : nil }

  /// Adds one core's sample.
  mutating func add(_ sample: UnsafeRawBufferPointer) {
    let end = digests == nil ? sample.count : CoreMetrics.wordCount * 8
    metrics.add(UnsafeRawBufferPointer(rebasing: sample[..<end]))
    digests?.add(UnsafeRawBufferPointer(rebasing: sample[end...]))
  }

  /// The body of `/metrics`.
  func metricsText(_ report: NodeReport) -> [UInt8] { metrics.text(report) }

  /// The body of `/v1/cluster`.
  func clusterText(_ report: NodeReport, showsData: Bool) -> [UInt8] {
    guard let digests else { preconditionFailure("the samples have no digests") }
    return report.clusterText(metrics, digests, showsData: showsData)
  }
}
