import Reactor
import TLS

/// How the connections of a load are encrypted.
package struct LoadTLS: Sendable {
  let context: TLSContext
  /// The name that the user set for all certificates, if any.
  let explicitName: String?
  /// The name that certificates must match, unless the client library connects to an advertised name.
  package let serverName: String

  package init(context: TLSContext, serverName: String?, host: String) {
    self.context = context
    explicitName = serverName
    self.serverName = serverName ?? host
  }
}

// Connections with TLS.
extension LoadGenerator {
  /// Starts the handshake of a new connection.
  mutating func beginHandshake(_ index: Int, _ tls: LoadTLS) {
    do throws(TLSError) {
      let session = try TLSSession(connecting: tls.context, serverName: tls.serverName)
      clients[index].session = session
      clients[index].isSendingChunk = false
      try session.handshake()
      flush(clients + index)
    } catch {
      failed(error)
    }
  }

  mutating func receivedEncrypted(_ index: Int, _ bytes: UnsafeRawBufferPointer) {
    guard let session = clients[index].session, failure == nil else { return }
    session.receive(bytes)
    do throws(TLSError) {
      if !session.isEstablished {
        try session.handshake()
        if session.isEstablished { established(index) }
        flush(clients + index)
      }
      while session.hasInput {
        let count = try session.read(into: plaintext)
        if count > 0 { received(index, plaintext.baseAddress!.assumingMemoryBound(to: UInt8.self), count) }
      }
    } catch {
      failed(error)
    }
  }

  mutating func sendEncrypted(
    _ client: UnsafeMutablePointer<LoadClient>, head: Int, body: UnsafeRawBufferPointer = .init(start: nil, count: 0)
  ) {
    client.pointee.session!.enqueue(UnsafeRawBufferPointer(start: client.pointee.buffer, count: head), body)
    flush(client)
  }

  /// Continues after a chunk was sent. Returns whether that completes the client's send.
  mutating func chunkSent(_ client: UnsafeMutablePointer<LoadClient>) -> Bool {
    client.pointee.session!.chunkSent()
    client.pointee.isSendingChunk = false
    flush(client)
    return !client.pointee.isSendingChunk && client.pointee.isSending
  }

  private mutating func flush(_ client: UnsafeMutablePointer<LoadClient>) {
    guard !client.pointee.isSendingChunk else { return }
    do throws(TLSError) {
      guard let chunk = try client.pointee.session!.nextChunk() else { return }
      client.pointee.isSendingChunk = true
      loop.pointee.send(client.pointee.socket, chunk.baseAddress!, chunk.count)
    } catch {
      failed(error)
    }
  }

  private mutating func failed(_ error: TLSError) {
    failure = failure ?? LoadFailure(description: "TLS connection to \(plan.target.name) failed: \(error)")
  }
}
