internal import Wire

/// Why received bytes aren't a response.
package enum ResponseError: Error, Equatable, Sendable {
  /// They violate HTTP/1.1. The text completes "the server answered with".
  case malformed(String)
  /// The connection ended within the head, or before it.
  case noHead
  /// The connection ended within the body; `length` is its Content-Length.
  case truncated(received: Int, length: Int?)
}

/// What each client of HTTP does with the bytes of a connection: it cuts them into responses (RFC 9112).
///
/// The bytes may come in pieces of any size. Only a line of a head that comes in pieces is copied. Interim responses
/// (1xx) are left out. Responses to HEAD can't be read, since their heads don't tell that they have no body.
package struct ResponseStream: Sendable {
  /// What a response consists of: a head, any number of pieces of its body, and its end.
  package enum Part: Equatable, Sendable {
    case head
    /// Where the piece is in the received bytes.
    case body(Range<Int>)
    case end
  }

  /// What is being read: the head, or a body that ends in one of three ways (RFC 9112, section 6.3).
  private enum Phase { case statusLine, fields, counted, chunked, untilClosed }

  /// Bytes of a head at most. Those of nodes have a few hundred; proxies add to them.
  static var maximumHead: Int { 64 << 10 }

  private let keepsFields: Bool
  private var phase: Phase = .statusLine
  /// The beginning of a line whose end hasn't come.
  private var held: [UInt8] = []
  private var headCount: Int = 0
  private var bodyCount: Int = 0
  private var length: Int?
  private var chunks: ChunkedDecoder?

  /// The status of the latest response, and its fields by their names in lower case.
  package private(set) var status: Int = 0
  package private(set) var fields: [String: String] = [:]

  /// - Parameter keepsFields: whether `fields` is filled, which allocates memory.
  package init(keepsFields: Bool) { self.keepsFields = keepsFields }

  /// The next part in `bytes` from `offset` on, which is then behind it; nil if the bytes end first.
  ///
  /// - Throws: `ResponseError` if the bytes are no response. The connection is of no more use.
  @inline(always)
  package mutating func next(_ bytes: UnsafeBufferPointer<UInt8>, _ offset: inout Int) throws(ResponseError) -> Part? {
    switch phase {
    case .statusLine, .fields:
      return try readHead(bytes, &offset) ? .head : nil
    case .chunked:
      return try readChunks(bytes, &offset)
    case .counted, .untilClosed:
      if bodyCount == length { return end() }
      let count = min((length ?? .max) - bodyCount, bytes.count - offset)
      offset += count
      bodyCount += count
      return count > 0 ? .body(offset - count..<offset) : nil
    }
  }

  /// Skips to the end of the next response on a connection that is kept alive, and returns its status; nil if the bytes
  /// end first.
  package mutating func nextStatus(
    _ bytes: UnsafeBufferPointer<UInt8>, _ offset: inout Int
  ) throws(ResponseError) -> Int? {
    while let part = try next(bytes, &offset) {
      if case .end = part { return status }
      if phase == .untilClosed { throw .malformed("a reply without Content-Length") }
    }
    return nil
  }

  /// Checks that the end of the connection is that of the response under way.
  func checkEnd() throws(ResponseError) {
    switch phase {
    case .statusLine, .fields: throw .noHead
    case .counted, .chunked: throw .truncated(received: bodyCount, length: length)
    case .untilClosed: break
    }
  }

  private mutating func end() -> Part {
    (phase, headCount, bodyCount) = (.statusLine, 0, 0)
    return .end
  }

  // MARK: The head

  /// Reads lines; true when the head of a final response has ended.
  @inline(always)
  private mutating func readHead(
    _ bytes: UnsafeBufferPointer<UInt8>, _ offset: inout Int
  ) throws(ResponseError) -> Bool {
    while offset < bytes.count, let base = bytes.baseAddress {
      let end = Text.findLineFeed(base, from: offset, bytes.count)
      let (line, count, next) = (base + offset, end &- offset, min(end &+ 1, bytes.count))
      headCount &+= next &- offset
      offset = next
      guard headCount <= ResponseStream.maximumHead else { throw .malformed("headers larger than 64 KiB") }
      if end < bytes.count && held.isEmpty {
        if try readHeadLine(line, count) { return true }
      } else {
        held += UnsafeBufferPointer(start: line, count: count)
        if end < bytes.count, try readHeldLine() { return true }
      }
    }
    return false
  }

  @inline(never)
  private mutating func readHeldLine() throws(ResponseError) -> Bool {
    let line = held
    held = []
    return try readHeadLine(line, line.count)
  }

  /// Reads a line without its LF; true if the head of a final response ends with it.
  @inline(always)
  private mutating func readHeadLine(_ line: UnsafePointer<UInt8>, _ count: Int) throws(ResponseError) -> Bool {
    let count = count > 0 && line[count &- 1] == UInt8(ascii: "\r") ? count &- 1 : count
    if count == 0 { return phase == .fields && endHead() }
    if phase == .fields { try readField(line, count) } else { try readStatusLine(line, count) }
    return false
  }

  /// `HTTP/1.1 200 OK` (RFC 9112, section 4).
  @inline(always)
  private mutating func readStatusLine(_ line: UnsafePointer<UInt8>, _ count: Int) throws(ResponseError) {
    guard count >= 12, Text.matches(line, 7, folded: "http/1."), line[8] == UInt8(ascii: " "),
      let code = Text.parseDecimal(line + 9, 3), code >= 100
    else { throw .malformed("a reply that isn't HTTP/1.1") }
    (phase, status, length, chunks) = (.fields, Int(code), nil, nil)
    if keepsFields { fields = [:] }
  }

  @inline(always)
  private mutating func readField(_ line: UnsafePointer<UInt8>, _ count: Int) throws(ResponseError) {
    if keepsFields { keepField(line, count) }
    if let (text, count) = Self.value(of: "content-length", line, count) {
      guard length == nil, let number = Text.parseDecimal(text, count, maximum: 1 << 48) else {
        throw .malformed("a reply with an invalid Content-Length")
      }
      length = Int(number)
    } else if let (text, count) = Self.value(of: "transfer-encoding", line, count) {
      guard chunks == nil, Text.matches(text, count, folded: "chunked") else {
        throw .malformed("a transfer coding other than chunked")
      }
      chunks = ChunkedDecoder()
    }
  }

  @inline(never)
  private mutating func keepField(_ line: UnsafePointer<UInt8>, _ count: Int) {
    let name = UnsafeBufferPointer(start: line, count: count).prefix { $0 != UInt8(ascii: ":") }
    guard name.count < count else { return }
    let value = Self.trimmed(line, from: name.count + 1, to: count)
    fields[String(decoding: name, as: UTF8.self).lowercased()] = String(
      decoding: UnsafeBufferPointer(start: value.text, count: value.count), as: UTF8.self)
  }

  /// Decides how the body ends; false behind an interim response.
  private mutating func endHead() -> Bool {
    if status < 200 {
      phase = .statusLine
    } else if status == 204 || status == 304 {
      (phase, length) = (.counted, 0)
    } else if chunks != nil {
      (phase, length) = (.chunked, nil)
    } else {
      phase = length == nil ? .untilClosed : .counted
    }
    return status >= 200
  }

  /// The value in a line, if that is the field of this name.
  @inline(always)
  private static func value(
    of name: StaticString, _ line: UnsafePointer<UInt8>, _ count: Int
  ) -> (text: UnsafePointer<UInt8>, count: Int)? {
    let colon = name.utf8CodeUnitCount
    guard count > colon, line[colon] == UInt8(ascii: ":"), Text.matches(line, colon, folded: name) else { return nil }
    return trimmed(line, from: colon + 1, to: count)
  }

  private static func trimmed(
    _ line: UnsafePointer<UInt8>, from start: Int, to end: Int
  ) -> (text: UnsafePointer<UInt8>, count: Int) {
    var (start, end) = (start, end)
    while start < end && (line[start] == 32 || line[start] == 9) { start += 1 }
    while end > start && (line[end - 1] == 32 || line[end - 1] == 9) { end -= 1 }
    return (line + start, end - start)
  }

  // MARK: Chunks

  private mutating func readChunks(
    _ bytes: UnsafeBufferPointer<UInt8>, _ offset: inout Int
  ) throws(ResponseError) -> Part? {
    guard let base = bytes.baseAddress, let step = chunks?.next(base + offset, bytes.count - offset) else { return nil }
    offset += step.consumed
    bodyCount += step.dataCount
    switch step.state {
    case .needMore: return nil
    case .data: return .body(offset - step.dataCount..<offset)
    case .done: return end()
    case .failed: throw .malformed("a malformed chunk")
    }
  }
}
