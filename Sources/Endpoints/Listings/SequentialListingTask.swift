import Basics
import Engine
import Topology
import Wire

/// `GET /v1/maps/{map}` while some node lacks `Feature.rangeQueries`.
///
/// Keys are listed by partition and tag, an order that neither growth nor compaction changes. A page visits a bounded
/// number of slots, in slices between which other requests are served, so it may be short or empty and still have a
/// successor.
///
/// Any other order needs the whole map. Each slice returns its first records, and the task keeps the first of all.
/// Later slices omit what would come behind those. If too few keys fit their results, another round follows.
final class SequentialListingTask: HTTPTask, RequestTask {
  /// With the mark of its mode.
  private let map: [UInt8]
  private let prefix: [UInt8]
  /// The next slice; `keys` is how many are still wanted.
  private var slice = FrameListing()
  /// The partitions that may have keys of the map.
  private var scope = 0..<partitionCount
  private var sorted: SortedListing?
  private let slotBudget: Int
  private var slotsLeft: Int
  private var staleness = Staleness.none
  /// The elements of the response's array so far.
  private var keys: [UInt8] = []

  /// Bytes of a response with values, or a little more.
  private static var valuesBytes: Int { 1 << 20 }

  init(
    _ name: UnsafeRawBufferPointer, _ given: ListingQuery, _ entry: BatchEntry, _ context: inout some TaskHost
  ) throws(Problem) {
    guard given.before.isEmpty, !given.isCount, given.readLevel == .local else { throw .needs(.rangeQueries) }
    var query = given
    let map = name.equals("default") ? [] : [UInt8](context.maps.marked(name))
    if map.first == KeyRef.atomicMark {
      // All keys are in one partition, so sorting them is cheap.
      let partition = map.withUnsafeBytes { Int(KeyRef(map: $0, key: $0).partition.rawValue) }
      scope = partition..<partition + 1
      if query.order == nil { query.order = .key }
    }
    let cursor = try query.cursor()
    let sorted = try query.sortedListing(context.limits)
    guard sorted == nil || context.cluster.permits(.listings) else { throw .needs(.listings) }
    (self.map, self.sorted, prefix) = (map, sorted, query.prefix)
    // An ordered listing has one response or none, so it may visit more.
    slotBudget = (sorted?.hasOrder == true ? 16 : 1) * context.limits.listingSlots
    slotsLeft = slotBudget
    super.init(entry)
    (slice.partition, slice.tag) = (max(cursor.partition, UInt16(scope.lowerBound)), cursor.tag)
    slice.keys = UInt32(query.limit)
  }

  func start(_ context: inout some TaskHost) {
    let bytes: Int = sorted == nil ? Keyspace.pageBytes : Self.valuesBytes
    // Its buffer grows by doubling.
    if reservePage(bytes: 2 * bytes, &context) { resume(&context) }
  }

  /// Asks for the next slice.
  func resume(_ context: inout some TaskHost) {
    if awaitsMemory, !takePage(&context) { return }
    if sorted?.isEmitting == true { return emit(&context) }
    slice.slots = UInt32(min(Keyspace.sliceSlots, slotsLeft))
    slice.end = UInt16(scope.upperBound)
    let options = sorted?.options.bytes ?? []
    let result: OperationResult?
    if context.cluster.routes.isRouted, case let node = limitSlice(&context), node.rawValue < 0 {
      result = relay(to: node, options, &context)
    } else {
      let core = context.shard.core(of: PartitionID(slice.partition))
      result = context.ask(core, CoreQuery(kind: .list(slice), map: map, prefix: prefix, options: options)) {
        target(&$0)
      }
    }
    if let result { receive(result, element: 0, &context) }
  }

  /// Returns the node that has the slice's first partition, and ends the slice before the first that another one has.
  private func limitSlice(_ context: inout some TaskHost) -> Destination {
    // Only the partition of the key matters.
    let mark = context.turn.scratch.copy([UInt8(ascii: "/")])
    func node(_ partition: UInt16) -> Destination {
      var operation = Operation(kind: .list, key: KeyRef.listing(mark, mark, PartitionID(partition)))
      // Only owners know what a cache has.
      if map.first == KeyRef.cacheMark { operation.readAtOwner() }
      // All cores of this node count as one: each stops at its own end.
      return Destination(rawValue: min(0, context.destination(of: &operation)))
    }
    let first = node(slice.partition)
    slice.end = slice.partition + 1
    while slice.end < scope.upperBound, node(slice.end) == first { slice.end += 1 }
    return first
  }

  private func relay(to node: Destination, _ options: [UInt8], _ context: inout some TaskHost) -> OperationResult? {
    // The prefix follows a mark, since a record's key can't be empty.
    let key = context.turn.scratch.copy([UInt8(ascii: "/")] + prefix)
    let name = context.turn.scratch.copy(map)
    var operation = Operation(
      kind: options.isEmpty ? .list : .listValues, key: KeyRef.listing(name, key, PartitionID(slice.partition)))
    operation.hasOptions = true
    operation.options.listing = slice
    operation.body = context.turn.scratch.copy(options)
    if let refusal = context.refusal(node, &operation) { return refusal }
    let target = target(&context)
    context.relay(&operation, over: node.link!, target)
    return nil
  }

  /// Adds a slice. If there is none the listing fails, since a page without it would skip keys.
  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    guard result.status == .ok else { return finish(SavedFailure(result), &context) }
    guard result.value.count >= FrameListing.count else {
      return finish(OperationResult(.ownerUnreachableRead), &context)
    }
    let head = FrameListing(result.value.baseAddress!)
    let body = UnsafeRawBufferPointer(rebasing: result.value[FrameListing.count...])
    slotsLeft -= min(slotsLeft, max(1, Int(head.slots)))
    if result.staleness.rawValue > staleness.rawValue { staleness = result.staleness }
    if sorted == nil {
      append(body)
    } else if let problem = addRecords(body, head) {
      return finish(OperationResult(problem), &context)
    }
    let hasOrder = sorted?.hasOrder ?? false
    if !hasOrder { slice.keys -= min(slice.keys, head.keys) }
    let next = head.partition < scope.upperBound ? (partition: head.partition, tag: head.tag) : nil
    if next == nil, hasOrder {
      sorted!.endRound(mayContinue: slotsLeft >= slotBudget - slotsLeft, maximumBytes: Self.valuesBytes)
      (slice.partition, slice.tag) = (UInt16(scope.lowerBound), 0)
      return emit(&context)
    }
    guard let next, slice.keys > 0, slotsLeft > 0, keys.count < (sorted == nil ? Keyspace.pageBytes : Self.valuesBytes)
    else { return finishPage(next: next, &context) }
    (slice.partition, slice.tag) = next
    let isElsewhere = context.shard.core(of: PartitionID(next.partition)) != context.index
    if isElsewhere, !context.cluster.routes.isRouted { return resume(&context) }
    suspend(&context)
    context.tasks.wake(id)
  }

  /// Writes the next keys of a round in their order.
  private func emit(_ context: inout some TaskHost) {
    sorted!.emit(count: 1 + context.configuration.turnBudget / TurnBudget.stepCost)
    guard sorted!.isEmitting || sorted!.hasNextRound else { return finishPage(next: nil, &context) }
    suspend(&context)
    yieldTurn(&context)
  }

  private func append(_ elements: some Collection<UInt8>) {
    if !keys.isEmpty, !elements.isEmpty { keys.append(UInt8(ascii: ",")) }
    keys.append(contentsOf: elements)
  }

  /// Adds the records of a slice. Returns why the listing can't be completed, if so.
  private func addRecords(_ bytes: UnsafeRawBufferPointer, _ head: FrameListing) -> Problem? {
    var items: [SortedListing.Item] = []
    var rest = bytes
    for _ in 0..<head.keys {
      guard let record = try? RecordView(checkingLayout: rest), record.room <= rest.count else {
        return .ownerUnreachableRead
      }
      rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
      items.append(item(record, sorted!.options))
    }
    guard sorted!.hasOrder else {
      for item in items { append(item.text) }
      return nil
    }
    sorted!.add(items, isCut: head.end != 0, maximumBytes: Self.valuesBytes)
    // Keys are spread evenly, so the first partitions show how large the map is.
    let (visited, done) = (slotBudget - slotsLeft, min(Int(head.partition), partitionCount))
    let isTooLarge =
      scope.count == partitionCount && sorted!.known == 0 && done >= 16
      && visited / done * partitionCount > 2 * slotBudget
    return isTooLarge || (slotsLeft == 0 && done < scope.upperBound) ? .tooLargeToSort : nil
  }

  private func item(_ record: RecordView, _ options: ListingTerms) -> SortedListing.Item {
    var text: [UInt8] = []
    ListingTask.append(record, withValue: options.showsValues, to: &text)
    guard options.order != .place else { return SortedListing.Item(number: ListingNumber(0), key: [], text: text) }
    let number = options.order == .number ? ListingNumber(record.value) : nil
    return SortedListing.Item(number: number ?? ListingNumber(0), key: [UInt8](record.key), text: text)
  }

  private func finishPage(next: (partition: UInt16, tag: UInt32)?, _ context: inout some TaskHost) {
    var cursor = next.map { Array(ListingQuery.text(ofCursor: $0.partition, $0.tag).utf8) }
    if let sorted, sorted.hasOrder {
      keys = sorted.text
      cursor = sorted.next
    }
    let settings = map.withUnsafeBytes { context.maps.settings(of: $0) }
    var json = JSONWriter()
    json.object {
      $0.array("keys") { if !keys.isEmpty { $0.add(json: keys) } }
      if let cursor { $0.add("next", utf8: cursor.span.bytes) } else { $0.add("next", nil) }
      $0.add("settings", json: settings.json)
    }
    let body = json.finish()
    guard context.hasCapacity(forResponse: body.count) else {
      return finish(OperationResult(.overloaded), &context)
    }
    finish(body, staleness: staleness, &context)
  }
}

extension Problem {
  static var tooLargeToSort: Problem {
    Problem(.tooLarge, "The map has too many keys to sort in one request. List it with order=hash, page by page.")
  }
}
