import TLS
import Testing

/// Two sessions that are connected in memory.
private struct Pair {
  let client: TLSSession
  let server: TLSSession

  init(client clientSecrets: [String], server serverSecrets: [String]) throws {
    client = try TLSSession(connecting: .sharing(clientSecrets.map { Array($0.utf8) }))
    server = try TLSSession(accepting: .sharing(serverSecrets.map { Array($0.utf8) }))
  }

  func handshake() throws {
    try client.handshake()
    for _ in 0..<2 {
      _ = try deliver(drain(client).flatMap { $0 }, to: server)
      _ = try deliver(drain(server).flatMap { $0 }, to: client)
    }
  }

  func drain(_ session: TLSSession) throws -> [[UInt8]] {
    var chunks: [[UInt8]] = []
    while let chunk = try session.nextChunk() {
      chunks.append([UInt8](chunk))
      session.chunkSent()
    }
    return chunks
  }

  func encrypt(_ head: [UInt8], _ tail: [UInt8] = []) throws -> [[UInt8]] {
    try head.withUnsafeBytes { head in
      try tail.withUnsafeBytes { tail in
        client.enqueue(head, tail)
        return try drain(client)
      }
    }
  }

  /// Returns the plaintext, read through a buffer of `capacity` bytes.
  func deliver(_ bytes: [UInt8], to session: TLSSession, capacity: Int = 1 << 16) throws -> [UInt8] {
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: capacity, alignment: 1)
    defer { buffer.deallocate() }
    var plaintext: [UInt8] = []
    try bytes.withUnsafeBytes {
      session.receive($0)
      if !session.isEstablished { try session.handshake() }
      while session.hasInput { plaintext += buffer[..<(try session.read(into: buffer))] }
    }
    return plaintext
  }
}

private func pattern(_ count: Int, seed: Int = 0) -> [UInt8] { (0..<count).map { UInt8(($0 + seed) % 251) } }

@Suite struct SessionTests {
  private func connected() throws -> Pair {
    let pair = try Pair(client: ["new"], server: ["old", "new"])
    try pair.handshake()
    #expect(pair.client.isEstablished && pair.server.isEstablished)
    return pair
  }

  @Test("a client whose first key the server lacks is rejected")
  func wrongKey() throws {
    let pair = try Pair(client: ["other", "old"], server: ["old", "new"])
    let error = #expect(throws: TLSError.self) { try pair.handshake() }
    #expect(error?.description.contains("does not have the same cluster key") == true)
    #expect(!pair.server.isEstablished && !pair.client.isEstablished)
  }

  @Test(
    "head and tail arrive in order, in bounded chunks",
    arguments: [(1, 0), (100, 100), (100, 16_284), (16_384, 1), (16_385, 65_536), (100, 200_000), (200_000, 0)])
  func chunks(head: Int, tail: Int) throws {
    let pair = try connected()
    let chunks = try pair.encrypt(pattern(head), pattern(tail, seed: 7))
    #expect(chunks.allSatisfy { $0.count <= TLSSession.chunkBytes + 128 })
    #expect(try pair.deliver(chunks.flatMap { $0 }, to: pair.server) == pattern(head) + pattern(tail, seed: 7))
  }

  @Test("input may be split anywhere, and read through a small buffer")
  func fragments() throws {
    let pair = try connected()
    let bytes = try pair.encrypt(pattern(300)).flatMap { $0 }
    #expect(try bytes.flatMap { try pair.deliver([$0], to: pair.server, capacity: 7) } == pattern(300))
  }

  @Test("a modified record is an error")
  func tampering() throws {
    let pair = try connected()
    var bytes = try pair.encrypt(pattern(100))[0]
    bytes[50] ^= 1
    #expect(throws: TLSError.self) { try pair.deliver(bytes, to: pair.server) }
    #expect(!pair.server.hasInput)
  }

  @Test("the sending key is replaced after a number of records")
  func keyUpdate() throws {
    let pair = try connected()
    pair.client.recordsPerKey = 2
    var sizes: [Int] = []
    for seed in 0..<5 {
      let bytes = try pair.encrypt(pattern(10, seed: seed)).flatMap { $0 }
      sizes.append(bytes.count)
      #expect(try pair.deliver(bytes, to: pair.server) == pattern(10, seed: seed))
    }
    // A KeyUpdate is a record of 27 bytes.
    #expect(sizes == [32, 32, 59, 32, 59])
  }

  @Test("close_notify ends one direction")
  func halfClose() throws {
    let pair = try connected()
    pair.server.close()
    #expect(try pair.deliver(pair.drain(pair.server)[0], to: pair.client).isEmpty)
    #expect(pair.client.isClosedByPeer)
    #expect(try pair.deliver(pair.encrypt([1, 2])[0], to: pair.server) == [1, 2])
  }
}
