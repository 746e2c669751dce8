import Glibc
import Wire

/// Counts the replies of redis, memcached and NATS in bytes that may be cut anywhere, and reads their status.
///
/// These protocols have lines that say how many bytes follow, which are skipped. Of a line only its first `lineRoom`
/// bytes matter, so that a line cut in two needs no more room than that.
struct ReplyParser {
  private static let lineRoom = 320

  let wire: LoadProtocol
  /// RESP: replicas that each request waits for. The write's own reply isn't the request's then, but that of its WAIT.
  private let waits: Int
  /// What the violation was, after `next` reported one.
  private(set) var violation: String = ""
  /// Bytes of the value still to skip.
  private var skip = 0
  /// The status of the reply under way, 0 before its first line.
  private var status: Int32 = 0
  /// The first bytes of a line whose end hasn't come, and how many bytes it has so far.
  private let line: UnsafeMutablePointer<UInt8>
  private var lineCount = 0

  init(_ wire: LoadProtocol, waits: Int = 0) {
    self.wire = wire
    self.waits = waits
    line = .allocate(capacity: ReplyParser.lineRoom)
  }

  func deallocate() { line.deallocate() }

  /// Starts over: the connection is a new one.
  mutating func reset() {
    skip = 0
    status = 0
    lineCount = 0
  }

  /// The status of the next complete reply in `bytes[offset..<count]`, which `offset` is then behind, as HTTP would
  /// have it. 0: the bytes ended first; below 0: a violation.
  @inline(__always)
  mutating func next(_ bytes: UnsafePointer<UInt8>, _ count: Int, _ offset: inout Int) -> Int32 {
    while true {
      if skip > 0 {
        let taken = min(skip, count &- offset)
        skip &-= taken
        offset &+= taken
        if skip > 0 { return 0 }
        return finished()
      }
      let start = bytes + offset
      guard offset < count, let end = memchr(start, 10, count &- offset) else {
        keep(start, count &- offset)
        offset = count
        return 0
      }
      let found = UnsafeRawPointer(end) - UnsafeRawPointer(start)
      offset &+= found &+ 1
      let isComplete: Bool
      if lineCount == 0 {
        isComplete = take(start, found)
      } else {
        keep(start, found)
        let whole = lineCount
        lineCount = 0
        isComplete = take(UnsafePointer(line), min(whole, ReplyParser.lineRoom))
      }
      if status < 0 { return -1 }
      if isComplete { return finished() }
    }
  }

  @inline(__always)
  private mutating func finished() -> Int32 {
    let finished = status
    status = 0
    return finished
  }

  private mutating func fail(_ what: String) {
    violation = what
    status = -1
  }

  /// Keeps the beginning of a line.
  private mutating func keep(_ bytes: UnsafePointer<UInt8>, _ count: Int) {
    let room = max(0, min(ReplyParser.lineRoom - lineCount, count))
    if room > 0 { (line + lineCount).update(from: bytes, count: room) }
    lineCount &+= count
  }

  /// Takes a line without its LF; true if the reply ended with it. Sets `skip` if bytes follow.
  @inline(__always)
  private mutating func take(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> Bool {
    let isEnded = count > 0 && bytes[count &- 1] == 13
    let trimmed = isEnded ? count &- 1 : count
    switch wire {
    case .resp: return takeRESP(bytes, trimmed)
    case .memcached: return takeMemcached(bytes, trimmed)
    case .nats: return takeNATS(bytes, trimmed)
    case .http, .binary: preconditionFailure("KVClientCore reads what kvd answers")
    }
  }

  // MARK: memcached

  /// `VALUE key flags bytes`, then so many and the line `END`; that line alone; `STORED`; or an error.
  @inline(__always)
  private mutating func takeMemcached(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> Bool {
    guard count > 6, Text.matches(bytes, 6, folded: "value ") else {
      let isMissing = count == 3 && Text.matches(bytes, 3, folded: "end")
      status = isMissing ? 404 : count == 6 && Text.matches(bytes, 6, folded: "stored") ? 200 : 500
      return true
    }
    var start = count
    while bytes[start &- 1] != 32 { start &-= 1 }
    guard let length = Text.parseDecimal(bytes + start, count &- start, maximum: 1 << 40) else {
      fail("a value with an invalid length")
      return false
    }
    status = 200
    skip = Int(length) &+ "\r\nEND\r\n".utf8.count
    return false
  }

  // MARK: NATS

  /// `MSG subject sid bytes`, then so many: what the stream says of a message. All else is between server and client.
  @inline(__always)
  private mutating func takeNATS(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> Bool {
    if count > 4, Text.matches(bytes, 4, folded: "msg ") {
      var start = count
      while start > 0, bytes[start &- 1] != 32 { start &-= 1 }
      guard let length = Text.parseDecimal(bytes + start, count &- start, maximum: 1 << 20) else {
        fail("a message with an invalid length")
        return false
      }
      // An error is longer than `{"stream":"load", "seq":…}`.
      status = length < 60 ? 200 : 500
      skip = Int(length) &+ 2
    } else if count > 0, bytes[0] == UInt8(ascii: "-") {
      fail("an error")
    }
    return false
  }

  // MARK: RESP

  @inline(__always)
  private mutating func takeRESP(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> Bool {
    switch count > 0 ? bytes[0] : 0 {
    case UInt8(ascii: "+") where waits > 0: break
    case UInt8(ascii: ":") where waits > 0:
      let replicas = Text.parseDecimal(bytes + 1, count &- 1, maximum: 1 << 20) ?? 0
      status = replicas >= waits ? 200 : 504
    case UInt8(ascii: "+"), UInt8(ascii: ":"): status = 200
    case UInt8(ascii: "-"): status = 500
    case UInt8(ascii: "_"): status = 404
    case UInt8(ascii: "$"):
      if count == 3 && bytes[1] == UInt8(ascii: "-") && bytes[2] == UInt8(ascii: "1") {
        status = 404
      } else if let length = Text.parseDecimal(bytes + 1, count &- 1, maximum: 1 << 40) {
        status = 200
        skip = Int(length) &+ 2
        return false
      } else {
        fail("a bulk string with an invalid length")
      }
    default: fail("a reply that is neither a simple nor a bulk string")
    }
    return status > 0
  }
}
