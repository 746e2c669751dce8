import Basics
import Engine
import Topology
import Wire

/// `GET /v1/maps/{map}`: reads a page, and writes it as JSON.
final class ListingTask: HTTPTask, RangeClient {
  private let request: ListingQuery
  private let reader: RangeReader
  /// Once it is read, the page and how many of its bytes were written to `body`.
  private var page: RangePage?
  private var offset: Int = 0
  /// The offset of the last record in `body`.
  private var last: Int = 0
  private var body: [UInt8] = Array(#"{"keys":["#.utf8)

  /// Bytes of records that one turn writes.
  private static var sliceBytes: Int { 16 << 10 }

  init(_ name: UnsafeRawBufferPointer, _ request: ListingQuery, _ entry: BatchEntry, _ context: inout some TaskHost)
    throws(Problem)
  {
    let map: [UInt8] = name.equals("default") ? [] : [UInt8](context.maps.marked(name))
    (self.request, reader) = (request, RangeReader(try request.range(of: map, context.limits), &context))
    super.init(entry)
  }

  func start(_ context: inout some TaskHost) {
    if reservePage(bytes: reader.query.footprint, &context) { resume(&context) }
  }

  func resume(_ context: inout some TaskHost) {
    if awaitsMemory, !takePage(&context) { return }
    guard context.connections.find(connection) != nil else { return finish(OperationResult(.overloaded), &context) }
    if let page { write(page, &context) } else { handle(reader.resume(self, &context), &context) }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    if page == nil { handle(reader.receive(result, element: element, self, &context), &context) }
  }

  private func handle(_ outcome: RangeReader.Outcome?, _ context: inout some TaskHost) {
    switch outcome {
    case .page(let page):
      self.page = page
      write(page, &context)
    case .failure(let failure): finish(failure, &context)
    case nil: break
    }
  }

  private func write(_ page: RangePage, _ context: inout some TaskHost) {
    let (query, end): (RangeQuery, Int) = (reader.query, offset + Self.sliceBytes)
    while offset < page.records.count {
      guard offset < end else {
        suspend(&context)
        return yieldTurn(&context)
      }
      // Escapes can make the text several times as long as the records.
      if body.count >= query.bytes, case var next = offset,
        let position = page.readRecord(at: &next, query.order.position) ?? nil,
        let cut: [UInt8] = cut(page, before: position)
      {
        return respond(page, next: cut, &context)
      }
      if offset > 0 { body.append(UInt8(ascii: ",")) }
      last = offset
      page.readRecord(at: &offset) { Self.append($0, withValue: query.showsValues, to: &body) }
    }
    respond(page, next: page.next, &context)
  }

  /// The `next` of a page that ends between two records; nil if they have the same tag.
  private func cut(_ page: RangePage, before position: [UInt8]) -> [UInt8]? {
    var start: Int = last
    let previous: [UInt8]? = page.readRecord(at: &start, reader.query.order.position) ?? nil
    guard reader.query.order == .hash else { return previous }
    return previous?.starts(with: position[..<KeyOrder.hash.prefixCount]) == true ? nil : position
  }

  private func respond(_ page: RangePage, next: [UInt8]?, _ context: inout some TaskHost) {
    var start: Int = last
    let cursor: [UInt8]? = next.flatMap { position in
      guard reader.query.order.isNumeric else { return request.cursor(at: position, of: reader.query) }
      return page.readRecord(at: &start) { Array("\(ListingNumber($0.value)!.text)/".utf8) + $0.key }
    }
    body += #"],"next":"#.utf8
    if let cursor { cursor.withUnsafeBytes { appendJSONString($0, to: &body) } } else { body += "null".utf8 }
    if request.isCount { body += #","count":\#(page.count)"#.utf8 }
    body += #","settings":"#.utf8
    body += reader.query.map.withUnsafeBytes { context.maps.settings(of: $0) }.json + "}\n".utf8
    guard context.hasCapacity(forResponse: body.count) else { return finish(OperationResult(.overloaded), &context) }
    finish(exchange(&body, with: []), staleness: page.staleness, &context)
  }

  /// Appends an element of `keys`.
  static func append(_ record: RecordView, withValue: Bool, to text: inout [UInt8]) {
    guard withValue else { return appendJSONString(record.key, to: &text) }
    var json: JSONWriter = JSONWriter()
    let (key, value): (UnsafeRawBufferPointer, UnsafeRawBufferPointer) = (record.key, record.value)
    json.object {
      $0.add("key", utf8: key.bytes)
      if record.isPut { $0.add(storedValue: value.bytes) } else { $0.add("value", nil) }
      $0.add("etag", record.revision(in: PartitionID(hash: record.hash)))
    }
    text += json.bytes
  }
}

extension RangeQuery {
  /// The memory to reserve for it: the records of its sources, those of the page, and the response.
  var footprint: Int { isCount ? 16 << 10 : 3 * min(bytes, limit * (showsValues ? 80 << 10 : 16 << 10)) }
}
