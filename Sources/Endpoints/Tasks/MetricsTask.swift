import Engine
import Wire

/// Samples all cores, then responds with `/metrics` or `/v1/cluster`.
final class MetricsTask: HTTPTask, RequestTask {
  enum Page: Equatable {
    case metrics
    case cluster(showsData: Bool)
  }

  private let page: Page
  /// The maps that the client's token is limited to.
  private let prefixes: [[UInt8]]
  private var sum: MetricsSum
  private var missing = 0
  private var hasBegun: Bool = false
  /// The cores whose next slice of groups is requested in a later turn.
  private var scans: [(core: Int, cursor: GroupScan.Cursor)] = []

  /// The element of core 0's groups. Those of the other cores follow.
  private static var groupsElement: Int { 2 }

  init(_ entry: BatchEntry, _ page: Page) {
    self.page = page
    prefixes = entry.connection.pointee.credential?.pointee.grant.prefixes ?? []
    sum = MetricsSum(withDigests: page != .metrics)
    super.init(entry)
  }

  func start(_ context: inout some TaskHost) {
    guard context.turn.budget.isSpent else { return begin(&context) }
    suspend(&context)
    context.tasks.wake(id)
  }

  private func begin(_ context: inout some TaskHost) {
    hasBegun = true
    defer { context.turn.budget.exhaust() }
    let cores = context.responsiveCores
    var queries = [CoreQuery(kind: .metrics(withDigests: page != .metrics))]
    if page == .cluster(showsData: true) {
      queries.append(CoreQuery(kind: .sweep))
      sum.recent = DigestTable()
    }
    if page == .metrics { scans = cores.map { ($0, GroupScan.Cursor()) } }
    missing = cores.count * queries.count + scans.count
    for core in cores {
      for (element, query) in queries.enumerated() {
        let sample = context.ask(core, query) { target(element: element, &$0) }
        if let sample { receive(sample, element: element, &context) }
      }
    }
    resume(&context)
  }

  func resume(_ context: inout some TaskHost) {
    guard hasBegun else { return begin(&context) }
    for (core, cursor) in exchange(&scans, with: []) {
      let element: Int = Self.groupsElement + core
      let slice: OperationResult? = context.ask(core, CoreQuery(kind: .groups(cursor))) {
        target(element: element, &$0)
      }
      if let slice { receive(slice, element: element, &context) }
    }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    switch element {
    case 0: sum.add(result.value.bytes)
    case 1: sum.recent?.add(result.value.bytes)
    default:
      let scan: GroupScan = GroupScan(decoding: result.value)
      sum.maps.groups += scan.groups
      guard let cursor: GroupScan.Cursor = scan.next else { break }
      scans.append((element - Self.groupsElement, cursor))
      suspend(&context)
      return context.tasks.wake(id)
    }
    missing -= 1
    guard missing == 0 else { return }
    switch page {
    case .metrics:
      let external = context.configuration.externalMetrics?() ?? ""
      let text = sum.metricsText(context.report) + sum.maps.text(prefixes: prefixes)
      finish(text + external.utf8, contentType: RecordContentType(code: ContentType.metrics), &context)
    case .cluster(let showsData): finish(sum.clusterText(context.report, showsData: showsData), &context)
    }
  }
}

/// The sum of the samples of all cores.
struct MetricsSum {
  private var metrics = CoreMetrics()
  private var digests: DigestTable?
  var maps = MapMetrics()
  /// The checksums of the cores' sweeps, if they were requested.
  var recent: DigestTable?

  /// - Parameter withDigests: whether the samples include digests, which `clusterText` requires.
  init(withDigests: Bool) { digests = withDigests ? DigestTable() : nil }

  /// Adds one core's sample.
  mutating func add(_ sample: RawSpan) {
    let end = CoreMetrics.wordCount * 8
    metrics.add(sample.extracting(first: end))
    digests?.add(sample.extracting(droppingFirst: end))
    if digests == nil { maps.add(sample.extracting(droppingFirst: end)) }
  }

  /// The body of `/metrics`.
  func metricsText(_ report: NodeReport) -> [UInt8] { metrics.text(report) }

  /// The body of `/v1/cluster`.
  func clusterText(_ report: NodeReport, showsData: Bool) -> [UInt8] {
    guard let digests else { preconditionFailure("the samples have no digests") }
    return report.clusterText(metrics, digests, recent: recent, showsData: showsData)
  }
}
