import Basics
import Engine
import ServerWire
import Wire

/// Reads the body of a binary batch: the same operation on many keys of one map. The manual's page on batches has the
/// format, which is columnar so that interpreted clients need no loop to encode it.
struct BinaryBatch {
  private(set) var kind: OperationKind = .batch
  private(set) var map: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
  private(set) var contentType: RecordContentType = RecordContentType()
  /// In milliseconds; 0 for `ttl=none`.
  private(set) var timeToLive: UInt64?
  private(set) var count: Int = 0
  private var body: UnsafeRawBufferPointer
  /// The next operation, and the offsets of its key and value.
  private var cursor: (index: Int, key: Int, value: Int) = (0, 0, 0)

  /// Returns nil if the request has another Content-Type.
  init?(_ request: Endpoint.Request) {
    let type: Slice = request.head.pointee.contentType
    guard ContentType.isType(request.bytes + Int(type.offset), Int(type.count), BatchResults.binaryType) else {
      return nil
    }
    body = request.body
  }

  var isAtEnd: Bool { cursor.index == count }

  /// Returns false if the query parameter is not specific to binary batches.
  mutating func read(parameter name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) throws(Problem) -> Bool {
    if name.equals("op") {
      kind = value.equals("get") ? .get : value.equals("put") ? .put : value.equals("delete") ? .delete : .batch
    } else if name.equals("map") {
      guard !value.isEmpty else { throw .badMapName }
      map = value
    } else if name.equals("type") {
      contentType = try KeyRequest.contentType(value)
    } else if name.equals("ttl") {
      timeToLive = value.asDuration ?? 0
      guard timeToLive != 0 || value.equals("none") else { throw .badTimeToLive }
    } else {
      return false
    }
    return true
  }

  /// Checks the parameters and all lengths, and moves to the first operation.
  mutating func validate(limit: Int) throws(Problem) {
    guard kind != .batch else { throw Problem(.invalid, "A binary batch requires op=get, op=put or op=delete.") }
    guard kind == .put || timeToLive == nil && contentType.code == 0 else {
      throw Problem(.invalid, "ttl and type require op=put.")
    }
    let malformed: Problem = Problem(.invalid, "The lengths in the binary batch do not add up to the size of its body.")
    guard body.count >= 4 else { throw malformed }
    count = integer(0)
    let lengths: Int = kind == .put ? 2 * count : count
    let keys: Int = 4 + 4 * lengths
    guard keys <= body.count else { throw malformed }
    guard count <= limit else { throw .tooManyOperations }
    let values: Int = (0..<count).reduce(keys) { $0 + integer(1 + $1) }
    guard (count..<lengths).reduce(values, { $0 + integer(1 + $1) }) == body.count else { throw malformed }
    cursor = (0, keys, values)
  }

  /// - Precondition: `!isAtEnd`.
  mutating func next() -> (key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
    let (index, key, value): (Int, Int, Int) = cursor
    cursor = (index + 1, key + integer(1 + index), value + (kind == .put ? integer(1 + count + index) : 0))
    return (.init(rebasing: body[key..<cursor.key]), .init(rebasing: body[value..<cursor.value]))
  }

  /// Copies what it points to, for use in later turns.
  mutating func copyBytes(to memory: inout Scratch) {
    (body, map) = (memory.copy(body), memory.copy(map))
    guard contentType.literalCount > 0 else { return }
    contentType = RecordContentType(
      literal: memory.copy(UnsafeRawBufferPointer(start: contentType.literal, count: Int(contentType.literalCount))))
  }

  private func integer(_ index: Int) -> Int {
    Int(UInt32(bigEndian: body.loadUnaligned(fromByteOffset: 4 * index, as: UInt32.self)))
  }
}
