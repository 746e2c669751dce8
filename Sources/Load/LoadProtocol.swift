import Glibc
import KVClientCore
import Wire

/// The protocols that `kvd bench` speaks.
package enum LoadProtocol: String, CaseIterable, Sendable {
  /// HTTP/1.1 (RFC 9112): GET and PUT on `/key`, kept alive and pipelined.
  case http
  /// RESP (https://redis.io/docs/latest/develop/reference/protocol-spec/): GET and SET.
  case resp
  /// NATS (https://docs.nats.io/reference/reference-protocols/nats-protocol): messages for a stream of JetStream.
  case nats
  /// The text protocol of memcached (https://github.com/memcached/memcached/blob/master/doc/protocol.txt): get and set.
  case memcached
  /// kvd's frames (Wire.docc, Frames): get and put, up to 65535 of them in one frame.
  case binary

  /// What counts as the status of a request that wants no answer and was handed to the kernel.
  static var sent: Int32 { 298 }
  /// What counts as the status of a request that an ACK covers.
  static var acknowledged: Int32 { 299 }

  /// How a reply's status is called in summaries.
  func name(ofStatus status: Int) -> String {
    switch self {
    case .http: "\(status)"
    case .binary:
      status == LoadProtocol.sent ? "sent" : status == LoadProtocol.acknowledged ? "acknowledged" : "\(status)"
    case .resp, .memcached: status == 200 ? "OK" : status == 404 ? "nil" : "error"
    case .nats: status == 200 ? "stored" : "error"
    }
  }
}

/// The bytes of requests, made once: what differs between two reads of a run are the 12 digits of the key, and between
/// two writes as well, unless the run has `MixedWrites`.
struct RequestEncoder: ~Copyable {
  /// Digits of a key, after its prefix.
  static var keyDigits: Int { 12 }

  /// A write whose body is at least this large is sent from where it lies, others are copied into the send buffer.
  static var largeBody: Int { 32 << 10 }

  struct Template {
    let bytes: UnsafeMutablePointer<UInt8>
    let count: Int
    /// Where the digits of the key go.
    let digits: Int

    init(_ before: String, _ after: String) {
      let text = Array(before.utf8) + [UInt8](repeating: 48, count: RequestEncoder.keyDigits) + Array(after.utf8)
      self.init(text, digits: before.utf8.count)
    }

    /// The head of a request whose target ends with the digits and then `suffixCount` bytes.
    init(_ request: HTTPRequest, bodyCount: Int?, suffixCount: Int = 0) {
      self.init(request.head(bodyCount: bodyCount), digits: request.targetEnd - suffixCount - RequestEncoder.keyDigits)
    }

    init(_ request: [UInt8], digits: Int) {
      bytes = .allocate(capacity: request.count)
      bytes.initialize(from: request, count: request.count)
      count = request.count
      self.digits = digits
    }
  }

  private let read: Template
  private var write: Template
  private let mixed: MixedWrites?
  /// A key alone.
  private let key: Template
  /// Whether the template of a write has its value in it, unless that is large.
  private let isWhole: Bool
  private let isFrame: Bool
  /// What follows the head of a write: the value, and what the protocol has behind it.
  let body: UnsafeMutablePointer<UInt8>
  let bodyCount: Int

  /// Whether each write has an idempotency key; where the number is in it that differs; and the last number.
  private let countsOnce: Bool
  private static var numberStart: Int { OperationLayout.headCount + 2 + 8 }
  private var number: UInt64 = 0

  /// Of a long value's frame without its head: where the record begins.
  let longRecordStart: Int
  /// XXH3 of the value, which a frame with a long value wants.
  let valueHash: UInt64

  /// A key by itself.
  static func key(_ number: UInt64, prefix: String) -> String {
    let digits = "\(number)"
    return prefix + String(repeating: "0", count: max(0, keyDigits - digits.utf8.count)) + digits
  }

  /// The value of a run: letters in an order that neither repeats soon nor compresses well.
  static func value(_ count: Int) -> [UInt8] {
    var random = SplitMix64(seed: 1)
    return (0..<count).map { _ in UInt8(ascii: "a") + UInt8(random.below(26)) }
  }

  init(_ plan: LoadPlan) {
    let (prefix, valueBytes) = (plan.prefix, plan.valueBytes)
    key = Template(prefix, "")
    let value = RequestEncoder.value(valueBytes)
    let options = WriteOptions(idempotencyKey: plan.countsOnce ? Self.firstIdempotencyKey() : [], syncs: plan.syncs)
    countsOnce = plan.countsOnce
    longRecordStart = options.recordStart
    var trailer: [UInt8] = []
    switch plan.wire {
    case .http:
      read = Template(plan.request("GET", RequestEncoder.key(0, prefix: prefix)), bodyCount: nil)
      write = RequestEncoder.textHead(plan, valueBytes)
    case .resp:
      read = Template("*2\r\n$3\r\nGET\r\n$\(key.count)\r\n\(prefix)", "\r\n")
      write = RequestEncoder.textHead(plan, valueBytes)
      trailer = [13, 10] + RequestEncoder.wait(plan.waits)
    case .memcached:
      read = Template("get \(prefix)", "\r\n")
      write = RequestEncoder.textHead(plan, valueBytes)
      trailer = [13, 10]
    case .nats:
      read = Template("", "")
      write = Template("", "")
    case .binary:
      let (name, digits) = (Array(prefix.utf8) + [UInt8](repeating: 48, count: Self.keyDigits), prefix.utf8.count)
      read = Template(operation: .get, .reply, key: name, digits: digits)
      write =
        valueBytes < RequestEncoder.largeBody
        ? Template(operation: .put, plan.answer, key: name, digits: digits, value: value, options: options)
        : Template(longPut: plan.answer, key: name, digits: digits, value: value, options: options)
    }
    if plan.workload == .append {
      write.bytes.deallocate()
      write = Template(append: plan, value, options: options)
    }
    mixed = plan.largestValue.map { [trailer] largest in
      MixedWrites(sizes: valueBytes...largest, trailer: trailer) { RequestEncoder.textHead(plan, $0) }
    }
    isFrame = plan.wire == .binary
    isWhole = isFrame || plan.workload == .append
    bodyCount = valueBytes + trailer.count
    body = .allocate(capacity: max(1, bodyCount))
    body.initialize(from: value + trailer, count: bodyCount)
    valueHash = xxh3(body, count: valueBytes, seed: 0)
  }

  /// What a write of HTTP, RESP or memcached has before a value of so many bytes.
  private static func textHead(_ plan: LoadPlan, _ bytes: Int) -> Template {
    let name = key(0, prefix: plan.prefix)
    let query = plan.writeQuery(after: name)
    return switch plan.wire {
    case .resp: Template("*3\r\n$3\r\nSET\r\n$\(name.utf8.count)\r\n\(plan.prefix)", "\r\n$\(bytes)\r\n")
    case .memcached: Template("set \(plan.prefix)", " 0 0 \(bytes)\r\n")
    default: Template(plan.request("PUT", name + query), bodyCount: bytes, suffixCount: query.utf8.count)
    }
  }

  deinit {
    mixed?.deallocate()
    read.bytes.deallocate()
    write.bytes.deallocate()
    key.bytes.deallocate()
    body.deallocate()
  }

  /// Whether writes are sent as `writeHead` and `body` from two places.
  var hasLargeBody: Bool { bodyCount >= RequestEncoder.largeBody }

  /// Bytes of the largest request that `encode` writes.
  var largestCount: Int {
    max(read.count, mixed?.largestCount ?? (hasLargeBody || isWhole ? write.count : write.count + bodyCount))
  }

  /// Changes what writes of the binary protocol ask for.
  func setAnswer(_ level: AnswerLevel) {
    if isFrame { write.bytes[1] = level.rawValue }
  }

  /// Where a long value would begin in its record.
  var longValueStart: Int { write.count - longRecordStart }

  /// Writes a whole request, or the head alone of a write with a large body; returns its bytes. In the binary protocol
  /// that is an operation, without the head of its frame.
  @inline(__always)
  mutating func encode(isWrite: Bool, key: UInt64, to bytes: UnsafeMutablePointer<UInt8>) -> Int {
    let template = isWrite ? mixed?.template(for: key) ?? write : read
    UnsafeMutableRawPointer(bytes).copyMemory(from: template.bytes, byteCount: template.count)
    RequestEncoder.writeDigits(key, to: bytes + template.digits)
    if isWrite && countsOnce {
      number &+= 1
      UnsafeMutableRawPointer(bytes + RequestEncoder.numberStart).storeBytes(of: number.littleEndian, as: UInt64.self)
    }
    guard isWrite && !hasLargeBody && !isWhole && mixed == nil else { return template.count }
    UnsafeMutableRawPointer(bytes + template.count).copyMemory(from: body, byteCount: bodyCount)
    return template.count &+ bodyCount
  }

  /// The hash of a key, which its partition follows from.
  @inline(__always)
  func hash(key number: UInt64) -> UInt64 {
    UnsafeMutableRawPointer(key.bytes + key.digits).initializeMemory(
      as: UInt8.self, repeating: UInt8(ascii: "0"), count: RequestEncoder.keyDigits)
    RequestEncoder.writeDigits(number, to: key.bytes + key.digits)
    return keyHash(key.bytes, count: key.count, mapCount: 0)
  }

  /// As the client library has them: a number drawn at random, and one that grows with each write.
  private static func firstIdempotencyKey() -> [UInt8] {
    withUnsafeBytes(of: (UInt64.random(in: 0 ... .max), UInt64(0))) { [UInt8]($0) }
  }

  /// What follows a write that waits for replicas, at most a second.
  private static func wait(_ replicas: Int) -> [UInt8] {
    guard replicas > 0 else { return [] }
    let count = "\(replicas)"
    return Array("*3\r\n$4\r\nWAIT\r\n$\(count.utf8.count)\r\n\(count)\r\n$4\r\n1000\r\n".utf8)
  }

  @inline(__always)
  private static func writeDigits(_ key: UInt64, to bytes: UnsafeMutablePointer<UInt8>) {
    var rest = key
    var index = keyDigits &- 1
    while rest > 0 && index >= 0 {
      bytes[index] = UInt8(ascii: "0") &+ UInt8(truncatingIfNeeded: rest % 10)
      rest /= 10
      index &-= 1
    }
  }
}
