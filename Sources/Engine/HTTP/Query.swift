import Basics
import ServerWire
import Wire

/// The query parameters seen so far. Detects repeats with different values, which would make the order significant.
struct QueryNames {
  private typealias Pair = (name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer)

  private let pairs: UnsafeMutablePointer<Pair>
  private var count = 0

  /// More parameters than any resource accepts.
  private static var capacity: Int { 24 }

  init(scratch: inout Scratch) {
    pairs = scratch.take(Self.capacity * MemoryLayout<Pair>.stride).bindMemory(to: Pair.self, capacity: Self.capacity)
  }

  /// Records a parameter. Returns false if it had another value before.
  mutating func add(_ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
    for index in 0..<count where pairs[index].name.elementsEqual(name) {
      return pairs[index].value.elementsEqual(value)
    }
    guard count < Self.capacity else { return true }
    (pairs + count).initialize(to: (name, value))
    count += 1
    return true
  }
}

/// Decodes the parameters of a query into scratch memory.
struct QueryReader {
  private let bytes: UnsafePointer<UInt8>
  private let buffer: UnsafeMutablePointer<UInt8>
  private let allowsRepeats: Bool
  private var query: QueryIterator
  private var names: QueryNames

  /// - Parameter allowsRepeats: whether a parameter may come again with another value.
  init(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, allowsRepeats: Bool, _ scratch: inout Scratch)
  {
    self.bytes = bytes
    self.allowsRepeats = allowsRepeats
    buffer = scratch.take(Int(head.pointee.query.count) + 1).assumingMemoryBound(to: UInt8.self)
    query = QueryIterator(head.pointee.query)
    names = QueryNames(scratch: &scratch)
  }

  @inline(__always)
  mutating func next(_ turn: inout Turn) throws(Problem) -> (UnsafeRawBufferPointer, UnsafeRawBufferPointer)? {
    switch query.next(bytes, into: buffer) {
    case .pair(let pair):
      let name = UnsafeRawBufferPointer(start: buffer, slice: pair.name)
      let value = UnsafeRawBufferPointer(start: buffer, slice: pair.value)
      guard allowsRepeats || names.add(name, value) else {
        let shown = String(decoding: name.prefix(64), as: UTF8.self)
        throw turn.problem(.invalid, "The query parameter \"\(shown)\" is given twice, with different values.")
      }
      return (name, value)
    case .end: return nil
    case .malformed: throw .badEscape
    }
  }
}

extension Turn {
  /// The error for an unknown query parameter. It names the parameter and lists the known ones.
  mutating func unknownParameter(_ name: UnsafeRawBufferPointer, known: String) -> Problem {
    let shown = String(decoding: name.prefix(64), as: UTF8.self)
    return problem(.invalid, "The query parameter \"\(shown)\" is not supported here. Supported: \(known).")
  }
}

extension Shard {
  /// Visits the decoded pairs of the query.
  mutating func readQuery(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: (inout Shard, UnsafeRawBufferPointer, UnsafeRawBufferPointer) throws(Problem) -> Void
  ) throws(Problem) {
    guard head.pointee.hasQuery else { return }
    var query = QueryReader(head, bytes, allowsRepeats: false, &turn.scratch)
    while let (name, value) = try query.next(&turn) { try body(&self, name, value) }
  }

  /// The parameter `key`, for keys that proxies would change in a path.
  @inline(never)
  mutating func keyInQuery(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) throws(Problem)
    -> UnsafeRawBufferPointer?
  {
    var key: UnsafeRawBufferPointer?
    try readQuery(head, bytes) { _, name, value in if name.equals("key") { key = value } }
    return key
  }

  /// Reads the query of a request that changes settings.
  mutating func readSyncMode(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) throws(Problem)
    -> SyncMode
  {
    var mode: SyncMode = .inherited
    try readQuery(head, bytes) { (shard, name, value) throws(Problem) in
      guard name.equals("sync") else {
        throw shard.turn.unknownParameter(name, known: "sync; the settings are in the body")
      }
      guard let flag: Bool = value.asBoolean else { throw .badSync }
      mode = flag ? .required : .inherited
    }
    try cluster.checkLevel(of: mode)
    return mode
  }
}
