/// How the events of a stream go onto its connection.
///
/// They are chunked for HTTP/1.1: some clients, such as Python's `requests`, otherwise wait until a buffer is full.
struct StreamFraming {
  var isChunked = false
  /// The response's head, if it waits for the first event. A stream that starts "now" must not appear open before that
  /// moment is fixed.
  var head: [UInt8] = []

  /// Passes some bytes of events to `output`, with all that must surround them.
  mutating func write(_ bytes: UnsafeRawBufferPointer, to output: (UnsafeRawBufferPointer) -> Void) {
    guard !bytes.isEmpty else { return }
    writeHead(to: output)
    guard isChunked else { return output(bytes) }
    withUnsafeTemporaryAllocation(byteCount: 18, alignment: 1) { line in
      (line[16], line[17]) = (13, 10)
      var (start, rest) = (16, bytes.count)
      while rest > 0 {
        let digit = UInt8(rest & 15)
        start -= 1
        line[start] = digit < 10 ? 48 + digit : 87 + digit
        rest >>= 4
      }
      output(UnsafeRawBufferPointer(rebasing: line[start..<18]))
      output(bytes)
      output(UnsafeRawBufferPointer(rebasing: line[16..<18]))
    }
  }

  /// Ends the response. Inside an event the last chunk is omitted, so that no client takes the part for the whole.
  mutating func finish(isInsideEvent: Bool, to output: (UnsafeRawBufferPointer) -> Void) {
    writeHead(to: output)
    if isChunked, !isInsideEvent { Array("0\r\n\r\n".utf8).withUnsafeBytes(output) }
  }

  private mutating func writeHead(to output: (UnsafeRawBufferPointer) -> Void) {
    guard !head.isEmpty else { return }
    head.withUnsafeBytes(output)
    head = []
  }
}
