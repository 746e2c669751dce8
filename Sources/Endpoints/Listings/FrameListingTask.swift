import Basics
import Engine
import Topology
import Wire

/// Serves the `RangeQuery` of another node, or a client's listing with `ListingTerms.isWhole`.
final class FrameListingTask: RangeClient {
  var id: UInt32 = 0
  var replyTo: ReplyTarget = .nobody
  private let reader: RangeReader
  private let isRelayed: Bool
  /// In `BufferPool.pages`. Another node has reserved its own, and two that waited for each other's memory would
  /// deadlock.
  private var reservation: Reservation = Reservation()
  private var hasRequestedMemory: Bool = false

  init(_ operation: UnsafePointer<Operation>, _ context: inout some TaskHost) throws(Problem) {
    isRelayed = operation.pointee.isRelayed
    // Libraries fall back to sequential listings after the error that older nodes give.
    guard isRelayed || context.cluster.permits(.rangeQueries),
      let query: RangeQuery = isRelayed
        ? try? RangeQuery(decoding: operation.pointee.body) : Self.query(operation.pointee, context.maps),
      query.scanCursor == nil, !query.isCount || query.order != .hash
    else { throw .badListing }
    reader = RangeReader(query, isRelayed: isRelayed, &context)
  }

  private static func query(_ operation: Operation, _ maps: borrowing MapTable) -> RangeQuery? {
    guard let terms: ListingTerms = ListingTerms(operation.body) else { return nil }
    let listing: FrameListing = operation.options.listing
    var query: RangeQuery = RangeQuery(
      map: Array(UnsafeRawBufferPointer(start: operation.key.map, count: operation.key.mapCount)))
    (query.prefix, query.limit) = (Array(operation.key.name.dropFirst()), Int(listing.keys))
    (query.showsValues, query.isCount) = (terms.showsValues, terms.isCount)
    query.readLevel = query.map.withUnsafeBytes { maps.readLevel(of: $0, requested: operation.options.readLevel) }
    query.bytes = 256 << 10
    guard terms.order != .place else {
      query.after = KeyOrder.position(partition: listing.partition, tag: listing.tag)
      return query
    }
    let order: KeyOrder = terms.order == .key ? .key : terms.isDescending ? .descendingNumber : .ascendingNumber
    (query.order, query.isReversed) = (order, order == .key && terms.isDescending)
    query.after = terms.behind.map { order.position($0.number, key: $0.key) }
    query.before = terms.before.map { order.position($0.number, key: $0.key) }
    query.allowsHashOrder =
      terms.allowsHashOrder && !terms.isDescending && !terms.isCount && query.after ?? query.before == nil
    return query
  }

  func target(element: Int, _ context: inout some TaskHost) -> ReplyTarget {
    .task(id, element: UInt32(element), client: nil)
  }

  /// It continues in the next turn, so that it cannot reply in the middle of a frame batch.
  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) {
    guard replyTo.connection.flatMap({ context.connections.find($0) }) != nil else {
      return finish(OperationResult(.overloaded), &context)
    }
    if !isRelayed, reservation.granted == 0 {
      let bytes: Int = reader.query.footprint
      let isFirst: Bool = !exchange(&hasRequestedMemory, with: true)
      if isFirst, !context.connections.memory.request(bytes, in: .pages, for: .task(id)) {
        let (now, limits): (UInt64, Limits) = (context.monotonicMilliseconds, context.limits)
        return context.connections.memory.wait(for: bytes, in: .pages, as: .task(id), now: now, limits)
      }
      guard context.connections.memory.takeGrant(in: .pages, for: .task(id), into: &reservation) else {
        return finish(OperationResult(.overloaded), &context)
      }
    }
    handle(reader.resume(self, &context), &context)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    handle(reader.receive(result, element: element, self, &context), &context)
  }

  private func handle(_ outcome: RangeReader.Outcome?, _ context: inout some TaskHost) {
    switch outcome {
    case .page(let page):
      (isRelayed ? page.encoded : encode(page)).withUnsafeBytes { bytes in
        var result: OperationResult = OperationResult(value: bytes)
        result.staleness = page.staleness
        finish(result, &context)
      }
    case .failure(let failure): failure.withResult { finish($0, &context) }
    case nil: break
    }
  }

  /// A page in the form that clients know from sequential listings.
  private func encode(_ page: RangePage) -> [UInt8] {
    var head: FrameListing = FrameListing(
      partition: UInt16(partitionCount), end: 0, keys: reader.query.isCount ? 0 : UInt32(page.count))
    if let next: [UInt8] = page.next {
      if reader.query.order == .hash { (head.partition, head.tag) = KeyOrder.cursor(at: next) } else { head.end = 1 }
    }
    var bytes: [UInt8] = [UInt8](repeating: 0, count: FrameListing.count)
    bytes.withUnsafeMutableBytes { head.write(to: $0.baseAddress!) }
    return reader.query.isCount
      ? withUnsafeBytes(of: UInt64(page.count).littleEndian) { bytes + $0 } : bytes + page.records
  }

  private func finish(_ result: OperationResult, _ context: inout some TaskHost) {
    context.connections.memory.release(&reservation)
    context.tasks.remove(id)
    context.finish(replyTo, result, pin: .none)
  }
}
