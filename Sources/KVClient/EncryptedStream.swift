import KVClientCore
import Wire

/// How a client encrypts its connections.
package struct ClientEncryption: Sendable {
  /// The name that every node's certificate must match; nil to use the configured hosts.
  let serverName: String?
  let makeSession: @Sendable (_ serverName: String) throws -> any StreamEncryption

  package init(serverName: String?, makeSession: @escaping @Sendable (String) throws -> any StreamEncryption) {
    self.serverName = serverName
    self.makeSession = makeSession
  }

  /// The name to verify. A node that advertises a DNS name must match it. Certificates rarely contain the IP
  /// addresses that are learned from the cluster, so other nodes must match the first configured host.
  func name(for address: String, configured: [String]) -> String {
    let isNamed = configured.contains(address) || JoinTargets.hasHostName(address)
    return serverName ?? SocketPlace.split(isNamed ? address : configured[0]).host
  }
}

/// An encrypted connection on a non-blocking socket.
final class EncryptedStream {
  private let session: any StreamEncryption
  private let descriptor: Int32
  /// The part of the current chunk that the socket has not taken.
  private var unsent: UnsafeRawBufferPointer?

  /// Bytes of plaintext that fit one chunk.
  private static var chunkBytes: Int { 64 << 10 }

  init(_ session: any StreamEncryption, descriptor: Int32) {
    self.session = session
    self.descriptor = descriptor
  }

  var isEstablished: Bool { session.isEstablished }
  var hasOutput: Bool { unsent != nil }

  /// Sends pending ciphertext until the socket is full. Errors of the socket are noticed when receiving.
  func flush() throws {
    while let chunk = try unsent ?? session.nextChunk() {
      let count = max(0, sendSocket(descriptor, chunk))
      unsent = count < chunk.count ? UnsafeRawBufferPointer(rebasing: chunk[count...]) : nil
      guard unsent == nil else { return }
      session.chunkSent()
    }
  }

  /// Encrypts and sends until the socket is full. Returns the number of plaintext bytes taken.
  func send(_ bytes: UnsafeRawBufferPointer) throws -> Int {
    var taken = 0
    while taken < bytes.count, !hasOutput {
      let chunk = UnsafeRawBufferPointer(rebasing: bytes[taken...].prefix(Self.chunkBytes))
      session.enqueue(chunk, UnsafeRawBufferPointer(start: nil, count: 0))
      try flush()
      taken += chunk.count
    }
    return taken
  }

  /// Continues the handshake with received bytes, which may be none, and passes all plaintext to `body`.
  func receive(
    _ bytes: UnsafeRawBufferPointer, buffer: UnsafeMutableRawBufferPointer, _ body: (UnsafeRawBufferPointer) -> Void
  ) throws {
    // After an error, this tells the node why.
    defer { try? flush() }
    session.receive(bytes)
    if !session.isEstablished { try session.handshake() }
    while session.hasInput {
      let count = try session.read(into: buffer)
      if count > 0 { body(UnsafeRawBufferPointer(rebasing: buffer[..<count])) }
    }
  }
}
