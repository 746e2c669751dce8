/// Reads the response to an upgrade request. No frame follows it before the client has sent HELLO.
struct UpgradeResponse: Sendable {
  /// What the bytes so far amount to.
  enum State: Equatable {
    case incomplete
    case accepted
    case rejected(reason: String)
  }

  private var head: [UInt8] = []

  /// Takes the next bytes of the connection.
  mutating func receive(_ bytes: UnsafeRawBufferPointer) -> State {
    for byte in bytes {
      head.append(byte)
      if head.count == 7 && !head.elementsEqual("HTTP/1.".utf8) || head.count > ResponseStream.maximumHead {
        return .rejected(reason: "The response is not HTTP/1.1. Is that the HTTP port?")
      }
      guard head.suffix(4).elementsEqual("\r\n\r\n".utf8) else { continue }
      let status: Int = Int(String(decoding: head.dropFirst(9).prefix(3), as: UTF8.self)) ?? 0
      if status == 101 { return .accepted }
      guard (100..<200).contains(status) else { return .rejected(reason: Self.reason(for: status)) }
      head = []
    }
    return .incomplete
  }

  private static func reason(for status: Int) -> String {
    let advice: String = " It requires kvd 0.5.0 or later, and a proxy that passes Upgrade on, as for WebSocket."
    return "GET /v1/frames got status \(status)." + (status < 500 ? advice : "")
  }
}
