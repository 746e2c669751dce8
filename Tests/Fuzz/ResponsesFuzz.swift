import KVClientCore

/// Feeds libFuzzer's bytes to what clients read responses of HTTP with. They must mean the same however they are cut;
/// the first byte chooses where.
@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzResponses(_ data: UnsafePointer<UInt8>, _ size: Int) -> CInt {
  guard size >= 1 else { return 0 }
  let bytes = Array(UnsafeBufferPointer(start: data + 1, count: size - 1))
  let cut = bytes.count * Int(data[0]) / 256
  precondition(read([bytes]) == read([Array(bytes[..<cut]), Array(bytes[cut...])]), "a cut changes the meaning")
  return 0
}

func read(_ pieces: [[UInt8]]) -> (Int, [UInt8], [EventStream.Event], ResponseError?) {
  var (response, stream) = (HTTPResponse(), EventStream())
  var events: [EventStream.Event] = []
  do {
    for piece in pieces {
      let known = response.body.count
      try response.receive(piece)
      events += stream.read(Array(response.body[known...]))
    }
    try response.receiveEnd()
  } catch {
    return (response.status, response.body, [], error)
  }
  return (response.status, response.body, events, nil)
}
