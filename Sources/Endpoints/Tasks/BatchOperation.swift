import Basics
import Engine
import ServerWire
import Wire

/// One element of the JSON array of `POST /v1/batch`. Its bytes are in the request's body or in scratch memory.
struct BatchOperation {
  private typealias Token = JSONObjectReader.Token

  private enum Member: UInt8 {
    case op, key, value, map, base64, by, min, max, ttl, renew, ifMatch, ifNoneMatch, w, sync, read

    @inline(__always)
    init?(_ name: UnsafeRawBufferPointer) {
      switch name.count {
      case 1 where name.equals("w"): self = .w
      case 2 where name.equals("op"): self = .op
      case 2 where name.equals("by"): self = .by
      case 3 where name.equals("key"): self = .key
      case 3 where name.equals("map"): self = .map
      case 3 where name.equals("min"): self = .min
      case 3 where name.equals("max"): self = .max
      case 3 where name.equals("ttl"): self = .ttl
      case 4 where name.equals("read"): self = .read
      case 4 where name.equals("sync"): self = .sync
      case 5 where name.equals("value"): self = .value
      case 5 where name.equals("renew"): self = .renew
      case 6 where name.equals("base64"): self = .base64
      case 8 where name.equals("if-match"): self = .ifMatch
      case 13 where name.equals("if-none-match"): self = .ifNoneMatch
      default: return nil
      }
    }
  }

  private(set) var kind = OperationKind.get
  /// The map's name as the client wrote it; empty if it named none.
  private(set) var map = UnsafeRawBufferPointer(start: nil, count: 0)
  private(set) var key = UnsafeRawBufferPointer(start: nil, count: 0)
  private var isKeyPlain: Bool = false
  private var value: Token?
  private var isBase64 = false
  private var options: OperationOptions
  /// A bit for each member that was present.
  private var members: UInt16 = 0

  /// - Parameter options: what the request says for all its operations.
  @inline(__always)
  init(options: OperationOptions) { self.options = options }

  /// Reads the members of an element.
  ///
  /// - Throws: if the element is malformed, which fails the whole batch.
  mutating func read(from reader: inout JSONObjectReader, scratch: inout Scratch) throws(Problem) {
    while let (name, value) = try Self.nextMember(&reader) {
      guard let text = scratch.string(name), let member = Member(text) else { throw .unknownBatchMember }
      // Only `value` can be null; for other members it means absent.
      if !value.isPlainString, value.value.kind == .null, member != .value { continue }
      guard !has(member) else { throw Problem(.invalid, "An operation has a duplicate member.") }
      members |= 1 &<< UInt16(member.rawValue)
      switch member {
      case .op: kind = try Self.kind(of: Self.require(scratch.string(value), .badBatchOperation))
      case .map: map = try Self.name(value, &scratch)
      case .key: (key, isKeyPlain) = (try Self.name(value, &scratch), value.isPlainString)
      case .value: self.value = value
      default: try read(option: member, value.value, &scratch)
      }
    }
    guard has(.op) else { throw .badBatchOperation }
    guard has(.key) else { throw Problem(.invalid, "An operation needs a key.") }
    guard !isPut || has(.value) else { throw Problem(.invalid, "A put needs a value.") }
  }

  /// The pattern of the elements that differ from this one only in their key and value. Call it directly after `read`.
  @inline(__always)
  func pattern(in reader: JSONObjectReader) -> JSONObjectReader.Pattern? {
    guard isKeyPlain else { return nil }
    guard isPut else { return reader.pattern(around: key, nil) }
    guard let value, value.isPlainString, !isBase64 else { return nil }
    return reader.pattern(around: key, value.contents)
  }

  /// Comparing an enum of another module is not inlined, but matching it is.
  @inline(__always) private var isPut: Bool { if case .put = kind { true } else { false } }

  private var bounds: FrameBounds {
    get { options.bounds ?? FrameBounds() }
    set { options.bounds = newValue }
  }

  @inline(__always) private func has(_ member: Member) -> Bool { members >> member.rawValue & 1 == 1 }

  /// Whether it says `"ttl":0`: the value never expires, whatever its map's settings say.
  @inline(__always) var isLasting: Bool { has(.ttl) && options.timeToLive == 0 && kind.takesTimeToLive }

  /// Why a member doesn't go with the op, as far as the `Operation` doesn't show it. Members with their default
  /// values go with any op.
  @inline(__always) var misplacedMember: Problem? {
    // A get returns base64 where the value needs it.
    if !isPut, isBase64 && kind != .get || value.map({ $0.value.kind != .null }) == true {
      return Problem(
        .invalid, "value and base64 apply only to put. For incr use by, and for a conditional delete use if-match.")
    }
    if isPut, isBase64, value?.value.kind != .string {
      return Problem(.invalid, "base64 requires a value that is a string.")
    }
    return options.delta != 1 && kind != .increment ? Problem(.invalid, "by applies only to incr.") : nil
  }

  /// Fills in a new operation, in place because it is large.
  ///
  /// - Parameter storedMap: the name under which the map's keys are stored.
  @inline(__always)
  func fill(_ operation: inout Operation, in storedMap: UnsafeRawBufferPointer, scratch: inout Scratch) throws(Problem)
  {
    (operation.kind, operation.key) = (kind, storedMap.isEmpty ? KeyRef(key) : KeyRef(map: storedMap, key: key))
    if isPut, let value, value.isPlainString, !isBase64 {
      (operation.body, operation.contentType) = (value.contents, RecordContentType(code: ContentType.plainText))
    } else if isPut, let value {
      try operation.setBody(value.value, isBase64: isBase64, scratch: &scratch)
    }
    operation.hasOptions =
      kind == .increment || options.timeToLive > 0 || options.bounds != nil || options.concern != .majority
      || options.readLevel != .local || options.timeout > 0 || has(.ifMatch) || has(.ifNoneMatch)
      || options.sync != .inherited
    if operation.hasOptions { operation.options = options }
  }

  @inline(__always)
  private static func nextMember(_ reader: inout JSONObjectReader) throws(Problem) -> (name: Token, value: Token)? {
    do { return try reader.nextMember() } catch { throw .batchNotJSON }
  }

  @inline(__always)
  private static func name(_ token: Token, _ scratch: inout Scratch) throws(Problem) -> UnsafeRawBufferPointer {
    token.isPlainString ? token.contents : try string(token.value, else: .badBatchName, &scratch)
  }

  @inline(never)
  private mutating func read(option member: Member, _ value: JSONValue, _ scratch: inout Scratch) throws(Problem) {
    switch member {
    case .op, .map, .key, .value: preconditionFailure("\(member) is not an option")
    case .base64: isBase64 = try Self.require(value.boolean, Problem(.invalid, "base64 must be true or false."))
    case .by: options.delta = try Self.require(value.wholeNumber, Problem(.invalid, "by must be a 64-bit integer."))
    case .min: bounds.least = try Self.require(value.wholeNumber, .badBound)
    case .max: bounds.most = try Self.require(value.wholeNumber, .badBound)
    case .renew: bounds.keepsExpiry = try !Self.require(value.boolean, .badRenewal)
    case .ttl:
      let text = value.kind == .string ? try Self.string(value, else: .badBatchDuration, &scratch) : value.bytes
      options.timeToLive = try Self.require(text.asDuration, .badBatchDuration)
    case .ifMatch: options.ifMatch = try Self.entityTags(value, &scratch)
    case .ifNoneMatch: options.ifNoneMatch = try Self.entityTags(value, &scratch)
    case .w:
      let text = value.kind == .string ? try Self.string(value, else: .badConcern, &scratch) : value.bytes
      options.concern = try Self.require(WriteConcern(text: text), .badConcern)
    case .sync: if try Self.require(value.boolean, .badSync) { options.sync = .required }
    case .read:
      let text = try Self.string(value, else: .badReadLevel, &scratch)
      options.readLevel = try Self.require(ReadLevel(text: text), .badReadLevel)
    }
  }

  private static func require<Value>(_ value: Value?, _ problem: Problem) throws(Problem) -> Value {
    guard let value else { throw problem }
    return value
  }

  private static func kind(of name: UnsafeRawBufferPointer) throws(Problem) -> OperationKind {
    if name.equals("put") { return .put }
    if name.equals("get") { return .get }
    if name.equals("delete") { return .delete }
    guard name.equals("incr") else { throw .badBatchOperation }
    return .increment
  }

  /// Entity tags as in HTTP, or one as batches return it, without quotes.
  private static func entityTags(
    _ value: JSONValue, _ scratch: inout Scratch
  ) throws(Problem) -> UnsafeRawBufferPointer {
    let text = try string(value, else: .badEntityTags, &scratch)
    guard let first = text.first else { throw .badEntityTags }
    guard text.count + 2 <= OperationTerms.maximumText else { throw .conditionTooLong }
    let quote = UInt8(ascii: "\"")
    let isBare = first >= UInt8(ascii: "0") && first <= UInt8(ascii: "9")
    return isBare ? scratch.copy([quote] + [UInt8](text) + [quote]) : text
  }

  /// A decoded JSON string.
  private static func string(
    _ value: JSONValue, else problem: Problem, _ scratch: inout Scratch
  ) throws(Problem) -> UnsafeRawBufferPointer {
    guard value.kind == .string else { throw problem }
    return try require(scratch.string(value), .keyNotText)
  }
}

extension Scratch {
  @inline(__always)
  fileprivate mutating func string(_ token: JSONObjectReader.Token) -> UnsafeRawBufferPointer? {
    token.isPlainString ? token.contents : string(token.value)
  }
}

extension Problem {
  static var batchNotJSON: Problem { Problem(.invalid, "The batch is not valid JSON (RFC 8259).") }
  fileprivate static var badBatchOperation: Problem {
    Problem(.invalid, "An operation's op must be put, get, delete or incr.")
  }
  fileprivate static var badBatchName: Problem { Problem(.invalid, "map and key must be strings.") }
  fileprivate static var badBatchDuration: Problem {
    Problem(.invalid, "ttl must be a duration such as 500ms, 30s, 5m, 1h or 2d; a plain number is seconds.")
  }
  fileprivate static var unknownBatchMember: Problem {
    Problem(
      .invalid,
      """
      An operation of a batch supports only op, map, key, value, base64, by, min, max, ttl, renew, if-match, \
      if-none-match, w, sync and read.
      """
    )
  }
}
