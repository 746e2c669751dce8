import KVClientCore

// The protocols whose replies come in the order of the requests: all but frames.
extension LoadGenerator {
  /// Counts the replies that end in these bytes.
  @inline(__always)
  mutating func receivedReplies(
    _ client: UnsafeMutablePointer<LoadClient>, _ bytes: UnsafePointer<UInt8>, _ count: Int, _ run: inout LoadRun
  ) {
    var offset = 0
    while offset < count, let status = nextStatus(client, bytes, count, &offset) {
      guard client.pointee.outstanding > client.pointee.queued else { return violated("an unsolicited reply") }
      complete(client, client.pointee.next &- client.pointee.outstanding, status, &run)
    }
  }

  /// The status of the next reply; nil if the bytes end first, or are none.
  @inline(__always)
  private mutating func nextStatus(
    _ client: UnsafeMutablePointer<LoadClient>, _ bytes: UnsafePointer<UInt8>, _ count: Int, _ offset: inout Int
  ) -> Int32? {
    guard plan.wire == .http else {
      let status = client.pointee.parser.next(bytes, count, &offset)
      if status < 0 { violated(client.pointee.parser.violation) }
      return status > 0 ? status : nil
    }
    do {
      let bytes = UnsafeBufferPointer(start: bytes, count: count)
      return try client.pointee.responses.nextStatus(bytes, &offset).map { Int32($0) }
    } catch .malformed(let what) {
      violated(what)
    } catch {
      violated("an incomplete reply")
    }
    return nil
  }
}
