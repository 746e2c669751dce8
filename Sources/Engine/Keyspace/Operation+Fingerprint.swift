import Wire

extension Fingerprint {
  /// What makes two requests the same, for idempotency keys: everything that decides their effect. Not how long and for
  /// which nodes the answer waits, which a retry may say anew.
  package static func assign(to operation: UnsafeMutablePointer<Operation>) {
    guard operation.pointee.options.idempotencyKey.count > 0 else { return }
    operation.pointee.options.fingerprint = compute(operation)
  }

  /// The fingerprint of an operation with an idempotency key. Puts may leave it to their owner to compute it.
  init(of operation: UnsafePointer<Operation>) {
    self = operation.pointee.options.fingerprint
    if self == Fingerprint() { self = Self.compute(operation) }
  }

  private static func compute(_ operation: UnsafePointer<Operation>) -> Fingerprint {
    // The same for a body that came whole and for one that was staged as it came. The body of an increment is its delta
    // where it comes from another node, and nothing otherwise.
    let body =
      operation.pointee.kind == .increment
      ? UnsafeRawBufferPointer(start: nil, count: 0) : operation.pointee.body
    let bodyHash = operation.pointee.staged?.valueHash ?? xxh3(body.baseAddress, count: body.count, seed: 0)
    let bodyCount = operation.pointee.staged?.value.count ?? body.count
    let terms = FingerprintTerms(operation)
    return Fingerprint(
      value: HashedFields.hash(operation, terms, bodyHash: bodyHash, bodyCount: bodyCount),
      released: releasedFingerprint(operation, terms, bodyHash: bodyHash))
  }

  /// `Fingerprint.value` of a put whose only term is its time to live.
  static func value(ofPlainPut operation: UnsafePointer<Operation>, bodyHash: UInt64) -> UInt64 {
    HashedFields.hash(
      operation, FingerprintTerms(timeToLive: operation.pointee.options.timeToLive), bodyHash: bodyHash,
      bodyCount: operation.pointee.body.count)
  }

  /// The same as nodes of feature level 0 make it.
  private static func releasedFingerprint(
    _ operation: UnsafePointer<Operation>, _ terms: FingerprintTerms, bodyHash: UInt64
  ) -> UInt64 {
    var hash = (operation.pointee.key.hash ^ UInt64(operation.pointee.kind.rawValue)) &* 31 &+ bodyHash
    for part in [terms.pointer, terms.ifMatch, terms.ifNoneMatch] {
      hash = xxh3(part.baseAddress, count: part.count, seed: hash)
    }
    return hash &* 31 &+ UInt64(bitPattern: terms.delta) &+ terms.timeToLive
  }
}

/// The options that decide the effect of an operation.
private struct FingerprintTerms {
  var pointer = UnsafeRawBufferPointer(start: nil, count: 0)
  var ifMatch = UnsafeRawBufferPointer(start: nil, count: 0)
  var ifNoneMatch = UnsafeRawBufferPointer(start: nil, count: 0)
  var delta: Int64 = 1
  var timeToLive: UInt64 = 0
  var bounds: FrameBounds?

  @inline(__always) init(timeToLive: UInt64) { self.timeToLive = timeToLive }

  init(_ operation: UnsafePointer<Operation>) {
    pointer = operation.pointee.options.pointer
    ifMatch = operation.pointee.options.ifMatch
    ifNoneMatch = operation.pointee.options.ifNoneMatch
    delta = operation.pointee.options.delta
    timeToLive = operation.pointee.options.timeToLive
    bounds = operation.pointee.options.bounds
  }
}

/// Fields one behind the other, to be hashed as one.
private struct HashedFields {
  private let base: UnsafeMutableRawPointer
  private var count = 0

  /// - Parameter base: room for all of them.
  @inline(__always) private init(_ base: UnsafeMutableRawPointer) { self.base = base }

  /// Of an operation and its terms.
  @inline(__always)
  static func hash(
    _ operation: UnsafePointer<Operation>, _ terms: FingerprintTerms, bodyHash: UInt64, bodyCount: Int
  ) -> UInt64 {
    let kind = operation.pointee.kind
    let key = operation.pointee.key
    // The others store what they make under a type of their own.
    let type = kind == .put || kind == .append ? operation.pointee.contentType : nil
    let room =
      128 + key.mapCount + key.keyCount + terms.pointer.count + terms.ifMatch.count + terms.ifNoneMatch.count
      + Int(type?.literalCount ?? 0)
    return withUnsafeTemporaryAllocation(byteCount: room, alignment: 8) { room in
      var fields = HashedFields(room.baseAddress.unsafelyUnwrapped)
      fields.add(byte: kind.rawValue)
      fields.add(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
      fields.add(UnsafeRawBufferPointer(start: key.key, count: key.keyCount))
      fields.add(terms.pointer)
      fields.add(terms.ifMatch)
      fields.add(terms.ifNoneMatch)
      fields.add(UInt64(bitPattern: terms.delta))
      fields.add(terms.timeToLive)
      fields.add(bodyHash)
      fields.add(UInt64(bodyCount))
      if let type {
        fields.add(byte: type.code)
        fields.add(UnsafeRawBufferPointer(start: type.literal, count: Int(type.literalCount)))
      }
      if let bounds = terms.bounds {
        for number in [bounds.least, bounds.most, Int64(bounds.flags)] { fields.add(UInt64(bitPattern: number)) }
      }
      return xxh3(fields.base, count: fields.count, seed: 0)
    }
  }

  @inline(__always)
  mutating func add(byte: UInt8) {
    (base + count).storeBytes(of: byte, as: UInt8.self)
    count &+= 1
  }

  @inline(__always)
  mutating func add(_ number: UInt64) {
    (base + count).storeBytes(of: number.littleEndian, as: UInt64.self)
    count &+= 8
  }

  /// Adds a text behind its length.
  @inline(__always)
  mutating func add(_ text: UnsafeRawBufferPointer) {
    add(UInt64(text.count))
    if let bytes = text.baseAddress { copyBytes(base + count, bytes, text.count) }
    count &+= text.count
  }
}
