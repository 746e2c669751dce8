import Basics
import Engine
import Topology
import Wire

/// A task that passes its results and wake-ups to a `RangeReader`.
protocol RangeClient: RequestTask {
  /// Registers the task if necessary.
  func target(element: Int, _ context: inout some TaskHost) -> ReplyTarget
}

/// Executes a `RangeQuery`: asks this node's shards and the other nodes in parallel, and follows partitions that move.
///
/// Another node runs a reader of its own over its shards, so one request gets all that it has.
final class RangeReader {
  enum Outcome {
    case page(RangePage)
    case failure(SavedFailure)
  }

  private var merge: RangeMerge
  /// Whether another node has asked, which then routes the partitions that are not here.
  private let isRelayed: Bool
  /// Each source has two elements: for its pages, and for their confirmations. Lower ones belong to earlier attempts.
  private var firstElement: Int
  /// Set if the reader ends without a complete page.
  private var outcome: Outcome?
  /// When it stops waiting for unavailable partitions (monotonic nanoseconds).
  private var deadline: UInt64?
  private var isScheduled: Bool = false

  /// Nanoseconds until a partition that was not served is routed again.
  private static var retryInterval: UInt64 { 10_000_000 }
  /// Milliseconds that another node has for a page. It may have to build an index, and a dead one loses its link
  /// sooner.
  private static var remoteTimeout: UInt32 { 120_000 }

  init(_ given: RangeQuery, isRelayed: Bool = false, firstElement: Int = 0, _ context: inout some TaskHost) {
    var query: RangeQuery = given
    query.slots = min(query.slots, context.limits.listingSlots)
    if query.map.first == KeyRef.atomicMark {
      query.partitions = PartitionSet([query.map.withUnsafeBytes { Int(KeyRef(map: $0, key: $0).partition.rawValue) }])
    }
    if query.order == .hash, let after: [UInt8] = query.after {
      query.partitions = query.partitions.subtracting(
        PartitionSet(range: 0..<Int(KeyOrder.cursor(at: after).partition)))
    }
    (merge, self.isRelayed, self.firstElement) = (RangeMerge(query), isRelayed, firstElement)
    restart(query)
  }

  /// The query, which may have changed to hash order.
  var query: RangeQuery { merge.query }
  /// The first element that it has not used.
  var nextElement: Int { firstElement + 2 * merge.sources.count }

  private func restart(_ query: RangeQuery) {
    (firstElement, merge) = (nextElement, RangeMerge(query))
    merge.sources = [RangeSource(query, at: nil)]
  }

  /// Starts, or continues after a wake-up. Both this and `receive` return nil until the reader has finished.
  func resume(_ task: some RangeClient, _ context: inout some TaskHost) -> Outcome? {
    isScheduled = false
    return step(task, &context)
  }

  func receive(_ result: OperationResult, element: Int, _ task: some RangeClient, _ context: inout some TaskHost)
    -> Outcome?
  {
    take(result, element: element, &context) && !isScheduled ? step(task, &context) : nil
  }

  private func step(_ task: some RangeClient, _ context: inout some TaskHost) -> Outcome? {
    for source in merge.sources where source.place == nil && !source.isExhausted && context.monotonic >= source.routeAt
    {
      route(source, &context)
    }
    merge.sources.first(where: \.isSorting)?.continueSorting()
    var (isMerged, hasProgressed): (Bool, Bool) = (merge.advance(&context.turn.budget), false)
    if outcome == nil, isMerged, !merge.isComplete {
      hasProgressed = ask(task, &context)
      isMerged = merge.advance(&context.turn.budget)
    }
    if let outcome { return outcome }
    if isMerged, merge.isComplete { return merge.sources.contains { $0.unconfirmed > 0 } ? nil : .page(merge.result) }
    let isBusy: Bool = !isMerged || merge.sources.contains(where: \.isSorting)
    if isBusy { context.turn.budget.exhaust() }
    let retry: UInt64? = merge.sources.filter { $0.place == nil && !$0.isExhausted }.map(\.routeAt).min()
    guard isBusy || hasProgressed || retry != nil else { return nil }
    _ = task.target(element: 0, &context)
    isScheduled = true
    if isBusy || hasProgressed { context.tasks.wake(task.id) } else { context.tasks.sleep(task.id, until: retry!) }
    return nil
  }

  // MARK: Routing

  /// Replaces a source with one for each shard or node that has some of its partitions.
  private func route(_ source: RangeSource, _ context: inout some TaskHost) {
    var local: PartitionSet = source.query.partitions
    // Given `?:` between these sets, Swift 6.3 copies the result after it has freed the accessor's frame.
    if !isRelayed, query.needsOwners {
      local = local.intersection(context.cluster.routes.owned)
    } else if !isRelayed {
      local = local.intersection(context.cluster.routes.readable)
    }
    var places: [(place: Destination, partitions: PartitionSet)] = []
    var probe: Operation = Self.operation(for: 0, &context)
    if query.needsOwners { probe.options.readLevel = .linearizable }
    source.query.partitions.subtracting(local).visit { partition in
      probe.key = KeyRef.listing(probe.body, probe.key.name, PartitionID(UInt16(partition)))
      let place: Destination = Destination(rawValue: context.destination(of: &probe))
      guard place.link != nil else { return }
      if !places.contains(where: { $0.place == place }) { places.append((place, PartitionSet())) }
      places[places.firstIndex { $0.place == place }!].partitions.insert(partition)
    }
    while let first: Int = local.first(sharedWith: .all) {
      let core: Int = context.shard.core(of: PartitionID(UInt16(first)))
      let own: PartitionSet = PartitionSet(range: Core.partitions(of: core, count: context.shard.shardCount))
      places.append((Destination(rawValue: core), local.intersection(own)))
      local = local.subtracting(own)
    }
    for (place, partitions) in places {
      merge.sources.append(RangeSource(source.split(off: partitions).query, at: place))
    }
    if places.isEmpty { _ = source.split(off: PartitionSet()) }
    if !source.isExhausted { postpone(source, &context) }
  }

  /// Has a source routed again in a moment, unless that is hopeless.
  private func postpone(_ source: RangeSource, _ context: inout some TaskHost) {
    let now: UInt64 = context.monotonic
    source.routeAt = now + Self.retryInterval
    deadline = deadline ?? now + UInt64(context.limits.writeTimeout) * 1_000_000
    if isRelayed {
      var page: RangePage = RangePage()
      page.missing = source.query.partitions
      outcome = .page(page)
    } else if source.query.partitions.elements.contains(where: { context.cluster.isStalled(PartitionID(UInt16($0))) }) {
      fail(OperationResult(.stalledRead))
    } else if now >= deadline! || context.leaseProblem != nil || context.isShuttingDown {
      fail(
        OperationResult(query.readLevel == .local || context.cluster.hasLease ? .ownerUnreachableRead : .readOnlyRead))
    }
  }

  private func fail(_ result: OperationResult) { outcome = .failure(SavedFailure(result)) }

  // MARK: Requests

  /// Returns whether any request was answered at once.
  private func ask(_ task: some RangeClient, _ context: inout some TaskHost) -> Bool {
    let attempt: Int = firstElement
    var hasProgressed: Bool = false
    for (index, request) in merge.takeRequests() where firstElement == attempt && outcome == nil {
      merge.sources[index].isAsked = true
      let element: Int = firstElement + 2 * index
      if let result: OperationResult = send(request, to: merge.sources[index].place!, element: element, task, &context)
      {
        hasProgressed = take(result, element: element, &context)
      }
    }
    return hasProgressed
  }

  private func send(
    _ request: RangeQuery, to place: Destination, element: Int, _ task: some RangeClient, _ context: inout some TaskHost
  ) -> OperationResult? {
    guard let link: Int = place.link else {
      let confirmations: ReplyTarget =
        request.readLevel == .local ? .nobody : task.target(element: element + 1, &context)
      let query: CoreQuery = CoreQuery(
        kind: .range(confirmationsTo: confirmations, core: context.index), options: request.encoded)
      return context.ask(place.rawValue, query) { task.target(element: element, &$0) }
    }
    var operation: Operation = Self.operation(for: request.partitions.first(sharedWith: .all)!, &context)
    operation.body = context.turn.scratch.copy(request.encoded)
    if let refusal: OperationResult = context.refusal(place, &operation) { return refusal }
    let target: ReplyTarget = task.target(element: element, &context)
    context.relay(&operation, over: link, target)
    return nil
  }

  /// An operation without its query. Only the partition of its key matters.
  private static func operation(for partition: Int, _ context: inout some TaskHost) -> Operation {
    let key: UnsafeRawBufferPointer = context.turn.scratch.copy([UInt8(ascii: "/")])
    var operation: Operation = Operation(
      kind: .listValues,
      key: .listing(UnsafeRawBufferPointer(start: nil, count: 0), key, PartitionID(UInt16(partition))))
    operation.hasOptions = true
    operation.options.listing = FrameListing(partition: UInt16(partition), keys: 1, slots: 1)
    operation.options.timeout = remoteTimeout
    return operation
  }

  // MARK: Results

  /// Returns whether the reader can take another step.
  private func take(_ result: OperationResult, element: Int, _ context: inout some TaskHost) -> Bool {
    guard element >= firstElement else { return false }
    let source: RangeSource = merge.sources[(element - firstElement) / 2]
    guard (element - firstElement).isMultiple(of: 2) else {
      source.unconfirmed -= 1
      guard result.status != .ok else { return source.unconfirmed == 0 }
      // The owner has changed, so the page may have records that were taken back.
      if result.status == .unknownResult { deadline = 0 }
      restart(query)
      postpone(merge.sources[0], &context)
      return true
    }
    source.isAsked = false
    let page: RangePage? = result.status == .ok ? try? RangePage(decoding: result.value) : nil
    guard let page, page.missing.isEmpty else {
      merge.sources.append(source.split(off: page?.missing ?? .all))
      postpone(merge.sources.last!, &context)
      if case .failure = outcome, result.status == .unavailable { fail(result) }
      return true
    }
    if page.kind == .unindexed, query.allowsHashOrder {
      var unsorted: RangeQuery = query
      (unsorted.order, unsorted.allowsHashOrder) = (.hash, false)
      if isRelayed { outcome = .page(page) } else { restart(unsorted) }
      return true
    }
    source.take(page)
    source.unconfirmed += page.confirmations
    merge.page.slots += page.slots
    if page.staleness.rawValue > merge.page.staleness.rawValue { merge.page.staleness = page.staleness }
    return true
  }
}
