import Wire

extension ResponseHead {
  /// Writes the whole answer to an append of one message to an ordered log, head and text: the bytes that `write` and
  /// the text of such an append make, in one go. The text has 35 to 80 bytes, so all before it has its place.
  ///
  /// - Parameter room: for `maximumCount` bytes.
  /// - Parameter log: the log's name, 1 to 64 bytes that are legal in a URI.
  /// - Parameter date: as for `write`.
  /// - Returns: how many bytes were written.
  package static func writeAppended(
    _ position: UInt64, _ revision: Revision, to log: UnsafeRawBufferPointer, into room: UnsafeMutableRawPointer,
    date: UnsafePointer<UInt8>
  ) -> Int {
    let bytes = room.assumingMemoryBound(to: UInt8.self)
    var at = Text.write("HTTP/1.1 201 Created\r\nContent-Length: ", to: bytes)
    let length = bytes + at
    at &+= 2
    at &+= Text.write(
      "\r\nContent-Type: application/json\r\nCache-Control: no-cache\r\nETag: \"", to: bytes + at)
    let revisionStart = at
    let revisionCount = Text.writeRevision(revision, to: bytes + at)
    at &+= revisionCount
    at &+= Text.write("\"\r\nDate: ", to: bytes + at)
    (room + at).copyMemory(from: date, byteCount: 29)
    at &+= 29
    at &+= Text.write("\r\nLocation: /v1/logs/", to: bytes + at)
    copyBytes(room + at, log.baseAddress.unsafelyUnwrapped, log.count)
    at &+= log.count
    bytes[at] = 0x2F
    let positionStart = at &+ 1
    let positionCount = Text.writeRoomyDecimal(position, to: bytes + positionStart)
    at = positionStart &+ positionCount
    at &+= Text.write("\r\n\r\n", to: bytes + at)
    let textStart = at
    at &+= Text.write("{\"position\":", to: bytes + at)
    // Both are copied whole with what is behind them: a fixed count takes no call.
    (room + at).copyMemory(from: bytes + positionStart, byteCount: Text.maximumDecimal)
    at &+= positionCount
    at &+= Text.write(",\"revision\":\"", to: bytes + at)
    (room + at).copyMemory(from: bytes + revisionStart, byteCount: Text.maximumRevision)
    at &+= revisionCount
    at &+= Text.write("\"}\n", to: bytes + at)
    Text.writePair(UInt32(truncatingIfNeeded: at &- textStart), to: length)
    return at
  }
}
