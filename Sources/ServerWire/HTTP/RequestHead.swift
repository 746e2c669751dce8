import Wire

/// The request methods kvd serves (RFC 9110, section 9; PATCH: RFC 5789). Any other is answered 501.
@frozen public enum HTTPMethod: UInt8, Sendable {
  case get, head, put, post, delete, patch, options
}

extension HTTPMethod {
  /// Whether it may change what it is sent to.
  @inlinable package var isWrite: Bool {
    switch self {
    case .put, .post, .delete, .patch: true
    case .get, .head, .options: false
    }
  }
}

/// A header field that changes the meaning of a write in a way that kvd doesn't support. Such a write must be refused,
/// because doing it as if the field weren't there would be wrong. Reads may ignore all of these fields.
@frozen public enum UnservedField: UInt8, Sendable {
  case none
  /// Content-Range: the body is a part of a value (RFC 9110, section 14.5).
  case contentRange
  /// Content-Encoding, other than `identity`: the body is to be decoded before it is used (section 8.4).
  case contentEncoding
  /// If-Unmodified-Since without If-Match, which would take its place (section 13.1.4).
  case unmodifiedSince
  /// A condition that isn't known: If of WebDAV (RFC 4918, section 10.4), or any other `If-…`.
  case condition
  /// X-HTTP-Method-Override and its like: another method is meant.
  case method
  /// Kvd-TTL, which belongs to answers.
  case timeToLive

  /// Whether there is no such field. (`==` of an enum with raw values is a generic call from another module.)
  @inlinable package var isNone: Bool { if case .none = self { true } else { false } }
}

/// A parsed request head: numbers, flags, and slices of the bytes it was parsed from; nothing is copied.
///
/// If the request doesn't have a captured field, its slice is at offset 0, where no field can be. `isPresent`
/// distinguishes this from an empty value. Values have no white space at their ends, and no control characters except
/// HTAB. They may contain bytes from 0x80 on (obs-text).
@frozen public struct RequestHead: Sendable {
  // One byte each rather than one set of bits: bytes written by the parser can be read back at once, while bits are
  // written as part of a word that the processor can't forward before it has left the store buffer.

  /// The request's method.
  public var method = HTTPMethod.get
  /// The request says HTTP/1.1; otherwise it says HTTP/1.0.
  public var http11 = false
  /// The connection may carry another request after this one (RFC 9112, section 9.3).
  public var keepAlive = false
  /// The body is chunked: feed what follows the head to a `ChunkedDecoder`.
  public var chunked = false
  /// There is a Content-Length, possibly 0. Without it and without `chunked` the request has no body.
  public var hasContentLength = false
  /// The client waits for `100 Continue` before it sends the body. Never true without a body to come.
  public var expectContinue = false
  /// The path contains '%': decode it with `Text.decodePercent`, which also finds wrong escapes.
  public var pathHasEscapes = false
  /// There is a '?', possibly with nothing after it.
  public var hasQuery = false
  /// There is a Host field, as in every HTTP/1.1 request.
  public var hasHost = false
  /// `Prefer: return=representation` (RFC 7240, section 4.2).
  public var wantsOld = false
  /// If-Match or If-None-Match has several lines, which form one list (RFC 9110, section 5.3). The slice is the first.
  public var hasRepeatedCondition = false
  /// There is a Range field.
  public var hasRange: Bool = false
  /// Prefer has named `return`: only its first occurrence counts.
  var hasReturnPreference = false
  /// What a write says that can't be done.
  public var unserved = UnservedField.none
  /// The tokens of Connection, as `keepAlive` needs them.
  var connectionClose = false
  var connectionKeepAlive = false
  /// Bytes of the head: empty lines before it, request line, fields and the empty line after them.
  public var headCount: UInt32 = 0
  /// The value of Content-Length, 0 without one; at most 10^18 - 1.
  public var contentLength = 0
  /// The raw path: starts with '/', or is "*" with OPTIONS. Never empty.
  public var path = Slice()
  /// The raw query after the '?'.
  public var query = Slice()
  public var contentType = Slice()
  public var ifMatch = Slice()
  public var ifNoneMatch = Slice()
  public var idempotencyKey = Slice()
  /// The first Accept field.
  public var accept = Slice()
  public var authorization = Slice()
  /// The first Origin field: a browser says which page asks (RFC 6454, section 7).
  public var origin = Slice()

  package init() {}

  /// Whether the request has this captured field, possibly with an empty value.
  @inlinable @inline(__always)
  package static func isPresent(_ field: Slice) -> Bool { field.offset != 0 }
}

/// What came of parsing: trivial, two bytes.
@frozen public enum ParseResult: Equatable, Sendable {
  /// The head is whole; `RequestHead.headCount` says where it ends.
  case complete
  /// Nothing is wrong so far and the end isn't there yet: call again with more bytes.
  case incomplete
  /// Answer with the violation's status and sentence, then close: where the next request starts is unknown.
  case failed(HTTPViolation)
}
