import Glibc
import TLS
import Wire

/// What the first bytes of an accepted connection reveal.
enum Preface: Equatable {
  /// More bytes are needed.
  case incomplete
  /// A TLS ClientHello, which may offer one of kvd's pre-shared keys.
  case tls(offersSharedKey: Bool)
  /// A plain request for a health check, rewritten as a complete request that closes the connection.
  case probe([UInt8])
  /// The plain HELLO of a node.
  case node
  /// A plain client.
  case client
  /// Bytes on the peer port that are no HELLO. The engine rejects them, and says why.
  case invalidFrame

  /// The content type of a TLS handshake record. No HTTP request or HELLO starts with this byte.
  static var handshakeRecord: UInt8 { 0x16 }
  private static let probePrefixes = ["GET", "HEAD", "OPTIONS"].flatMap { method in
    ["/livez", "/readyz", "/health"].flatMap { path in [" ", "?"].map { Array("\(method) \(path)\($0)".utf8) } }
  }
  /// Bytes of a probe's request line.
  private static var maximumProbeLine: Int { 256 }

  /// - Parameter bytes: at least one.
  init(_ bytes: [UInt8], isPeerPort: Bool) {
    self = bytes[0] == Self.handshakeRecord ? Self.record(bytes) : isPeerPort ? Self.frame(bytes) : Self.request(bytes)
  }

  private static func record(_ bytes: [UInt8]) -> Preface {
    guard bytes.count >= 5 else { return .incomplete }
    let length = 5 + (Int(bytes[3]) << 8 | Int(bytes[4]))
    // The ClientHello of a node is one short record.
    guard length <= 1024 else { return .tls(offersSharedKey: false) }
    guard bytes.count >= length else { return .incomplete }
    // Detection is not part of the handshake budget, so it must be cheap. The identity is near the end.
    let prefix = TLSContext.sharedKeyPrefix
    return bytes.withUnsafeBytes { bytes in
      var start = length - prefix.count
      while start >= 0, memcmp(bytes.baseAddress! + start, prefix, prefix.count) != 0 { start -= 1 }
      return .tls(offersSharedKey: start >= 0)
    }
  }

  private static func frame(_ bytes: [UInt8]) -> Preface {
    bytes.withUnsafeBytes { bytes in
      switch FrameView.read(bytes.baseAddress!, bytes.count, limit: Greeting.maximumHello) {
      case .incomplete: return .incomplete
      case .refused: return .invalidFrame
      case .whole:
        let frame = FrameView(bytes.baseAddress!)
        guard frame.kind == .hello, let hello = try? Greeting(frame) else { return .invalidFrame }
        return hello.role == .peer ? .node : .client
      }
    }
  }

  /// Only the request line of a probe is kept, so no other request can follow it.
  private static func request(_ bytes: [UInt8]) -> Preface {
    guard probePrefixes.contains(where: { bytes.starts(with: $0) || $0.starts(with: bytes) }) else { return .client }
    guard let end = bytes.prefix(maximumProbeLine).firstIndex(where: { $0 < 32 }) else {
      return bytes.count < maximumProbeLine ? .incomplete : .client
    }
    return .probe(Array(bytes[..<end]) + "\r\nHost: kvd\r\nConnection: close\r\n\r\n".utf8)
  }

  /// What a plain connection is told if TLS is required.
  static func rejection(isPeerPort: Bool) -> [UInt8] {
    guard isPeerPort else {
      let detail = "This port requires TLS: use https:// instead of http://."
      let body = #"{"type":"about:blank","title":"Bad Request","status":400,"code":"invalid","detail":"\#(detail)"}\#n"#
      let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nConnection: close\r\n"
      return Array("\(head)Content-Length: \(body.utf8.count)\r\n\r\n\(body)".utf8)
    }
    return close(.tlsRequired)
  }

  /// A CLOSE frame for a connection that was not greeted.
  static func close(_ reason: CloseReason) -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: CloseFrame.maximumCount) { buffer, count in
      count = CloseFrame.write(reason, lastID: 0, to: buffer.baseAddress!, .none)
    }
  }
}
