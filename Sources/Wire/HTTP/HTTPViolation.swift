/// How received bytes violate HTTP/1.1 or a limit. Each case has the status to answer with and a sentence for the
/// client.
///
/// After each of these the connection must be closed, because nobody knows where the next request starts.
@frozen public enum HTTPViolation: UInt8, Equatable, Sendable, CaseIterable {
  // The request line
  case tls, http2Preface, emptyLines, badMethod, methodCase, unknownMethod, connect
  case badTarget, targetCharacter, asteriskTarget, missingVersion, badVersion, unsupportedVersion
  case requestLineTooLong
  // Lines and fields
  case bareLineFeed, bareCarriageReturn, foldedField, spaceBeforeColon, badFieldName, missingColon, controlInField
  case headTooLarge
  case missingHost, duplicateHost, badHost
  case badContentLength, duplicateContentLength, contentTooLong
  case lengthAndTransferEncoding, duplicateTransferEncoding, chunkedNotFinal, unsupportedTransferEncoding
  case transferEncodingInHTTP10
  case unknownExpectation
  case duplicateContentType, duplicateIdempotencyKey, duplicateAuthorization
  // Chunked bodies
  case badChunkSize, chunkTooLong, badChunkExtension, missingChunkEnd, badTrailer, chunkOverheadTooLarge

  /// The status of the answer.
  public var status: HTTPStatus {
    switch self {
    case .unknownMethod, .methodCase, .connect, .unsupportedTransferEncoding: .notImplemented
    case .http2Preface, .unsupportedVersion: .versionNotSupported
    case .requestLineTooLong: .uriTooLong
    case .headTooLarge, .chunkOverheadTooLarge: .headerFieldsTooLarge
    case .contentTooLong, .chunkTooLong: .contentTooLarge
    case .unknownExpectation: .expectationFailed
    default: .badRequest
    }
  }

  /// One or two sentences that say what is wrong and what to do. ASCII.
  public var sentence: StaticString {
    switch self {
    case .tls: "This port speaks plain HTTP, not TLS: use http:// instead of https://."
    case .http2Preface:
      "This port speaks HTTP/1.1, not HTTP/2 with prior knowledge: configure the client to use HTTP/1.1."
    case .emptyLines: "There are too many empty lines before the request line: send the request line first."
    case .badMethod: "A request must start with a method such as GET, followed by one space."
    case .methodCase: "Methods are case-sensitive: write GET, HEAD, PUT, POST, DELETE, PATCH or OPTIONS in capitals."
    case .unknownMethod: "Unsupported method: use GET, HEAD, PUT, POST, DELETE, PATCH or OPTIONS."
    case .connect: "CONNECT is not supported: this server is not a proxy."
    case .badTarget: "The request target must be a path that starts with '/', or http://host/path."
    case .targetCharacter:
      "The request target contains an invalid character: percent-encode it, for example %20 for a space."
    case .asteriskTarget: "The request target '*' is only for OPTIONS: use a path that starts with '/'."
    case .missingVersion: "The request line must end with a space and HTTP/1.1."
    case .badVersion: "The request line must end with exactly one space, HTTP/1.1 and CRLF."
    case .unsupportedVersion: "Only HTTP/1.1 and HTTP/1.0 are supported: use HTTP/1.1 in the request line."
    case .requestLineTooLong: "The request line is longer than this server's limit: shorten the path or the query."
    default: fieldSentence
    }
  }

  private var fieldSentence: StaticString {
    switch self {
    case .bareLineFeed: "Every line must end with CR and LF: there is an LF without a CR before it."
    case .bareCarriageReturn: "Every line must end with CR and LF: there is a CR without an LF after it."
    case .foldedField:
      "A header field must not start with white space or continue on a second line: put it on one line."
    case .spaceBeforeColon: "A header field's name must be followed directly by a colon: remove the white space."
    case .badFieldName: "A header field's name contains an invalid character."
    case .missingColon: "A header field must be a name, a colon and a value: there is no colon."
    case .controlInField: "A header field contains a control character: remove it."
    case .headTooLarge: "The header fields exceed this server's size limit: send fewer or shorter ones."
    case .missingHost: "An HTTP/1.1 request must have a Host field: add it, even if it is empty."
    case .duplicateHost: "A request must have only one Host field: remove the others."
    case .badHost: "The Host field contains a character that is invalid in a host and port."
    case .badContentLength: "Content-Length must be one decimal number of bytes: digits only, no sign, no list."
    case .duplicateContentLength: "A request must have only one Content-Length: remove the others."
    case .contentTooLong: "Content-Length is too large: send a smaller body."
    case .duplicateContentType: "A request must have only one Content-Type: remove the others."
    case .duplicateIdempotencyKey: "A request must have only one Idempotency-Key: remove the others."
    case .duplicateAuthorization: "A request must have only one Authorization field: remove the others."
    case .unknownExpectation: "The only supported expectation is 100-continue: remove the Expect field."
    default: bodySentence
    }
  }

  private var bodySentence: StaticString {
    switch self {
    case .lengthAndTransferEncoding: "A request must not have both Content-Length and Transfer-Encoding: remove one."
    case .duplicateTransferEncoding: "A request must have only one Transfer-Encoding field: send exactly chunked."
    case .chunkedNotFinal:
      "The last transfer coding of a request must be chunked, once: send exactly chunked, or Content-Length."
    case .unsupportedTransferEncoding: "The only supported transfer coding is chunked: remove the others."
    case .transferEncodingInHTTP10: "HTTP/1.0 has no Transfer-Encoding: use HTTP/1.1, or Content-Length."
    case .badChunkSize: "A chunk must start with its size in hexadecimal, at most 16 digits, and CRLF."
    case .chunkTooLong: "The chunk size is too large: send smaller chunks."
    case .badChunkExtension:
      "A chunk extension must start with ';' and contain no control characters: send chunks without extensions."
    case .missingChunkEnd: "A chunk's data must be followed by CRLF: the size given before it doesn't match the data."
    case .badTrailer: "A trailer field after the last chunk must be a name, a colon, a value and CRLF."
    case .chunkOverheadTooLarge:
      "Chunk extensions and trailers exceed this server's size limit: omit them."
    default: preconditionFailure("a violation without a sentence")
    }
  }
}
