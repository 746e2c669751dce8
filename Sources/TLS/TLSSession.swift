internal import COpenSSL
import Glibc
import KVClientCore

/// One end of a TLS connection, without a socket. Not thread-safe.
///
/// **Receiving:** pass ciphertext to `receive`, then call `handshake` until `isEstablished`, and `read` while
/// `hasInput`.
///
/// **Sending:** pass plaintext to `enqueue`. Send what `nextChunk` returns, and then call `chunkSent`. The handshake
/// and alerts produce chunks as well, also after an error.
package final class TLSSession: StreamEncryption {
  /// The most plaintext in one record (RFC 8446, section 5.1).
  package static var recordBytes: Int { 16 << 10 }
  /// The most plaintext in one chunk, which bounds the memory that a slow reader holds.
  package static var chunkBytes: Int { 64 << 10 }
  /// Output buffers up to this size are kept for the next chunk.
  private static var retainedBytes: Int { 2 << 10 }
  /// An upper bound of the bytes that a record adds to its plaintext.
  private static var recordOverhead: Int { 32 }

  private let context: TLSContext
  private let ssl: OpaquePointer
  private let buffers: UnsafeMutablePointer<kvd_tls_buffers>
  /// The name that the server's certificate must match; nil on a server.
  private let serverName: String?
  /// The buffer of the last chunk.
  private var chunk: (bytes: UnsafeMutableRawPointer?, capacity: Int) = (nil, 0)
  /// Plaintext that is not encrypted yet; borrowed.
  private var head = UnsafeRawBufferPointer(start: nil, count: 0)
  private var tail = UnsafeRawBufferPointer(start: nil, count: 0)
  private var mayHaveBufferedInput = false
  private var recordsUnderKey = 0

  /// Records after which the sending key is replaced. AES-GCM permits 2^24.5 (RFC 8446, section 5.5).
  package var recordsPerKey = 1 << 24
  /// Whether the handshake is complete.
  package private(set) var isEstablished = false
  /// Whether the peer has sent close_notify.
  package private(set) var isClosedByPeer = false
  /// The key digest of the authority that vouched for the peer; nil if the peer presented no certificate.
  private(set) var authorityKey: [UInt8]?

  /// Creates the server's end.
  package convenience init(accepting context: TLSContext) throws(TLSError) {
    try self.init(context, serverName: nil)
    SSL_set_accept_state(ssl)
  }

  /// Creates the client's end.
  ///
  /// - Parameter serverName: the DNS name or IP address that the certificate must match. Unused with a shared key.
  package convenience init(connecting context: TLSContext, serverName: String = "") throws(TLSError) {
    try self.init(context, serverName: serverName)
    SSL_set_connect_state(ssl)
    // A context with a shared key trusts no authority, so it rejects a server that presents a certificate instead.
    SSL_set_verify(ssl, SSL_VERIFY_PEER, nil)
    guard context.usesSharedKey || kvd_tls_expect_name(ssl, serverName) else {
      ERR_clear_error()
      throw TLSError("\"\(serverName)\" is not a valid server name")
    }
  }

  private init(_ context: TLSContext, serverName: String?) throws(TLSError) {
    let buffers = UnsafeMutablePointer<kvd_tls_buffers>.allocate(capacity: 1)
    buffers.initialize(to: kvd_tls_buffers())
    guard let ssl = kvd_tls_new(context.handle, buffers) else {
      buffers.deallocate()
      throw .pending("a TLS session cannot be created")
    }
    self.context = context
    self.ssl = ssl
    self.buffers = buffers
    self.serverName = serverName
  }

  deinit {
    SSL_free(ssl)
    free(buffers.pointee.output)
    free(chunk.bytes)
    buffers.deallocate()
  }

  // MARK: Receiving

  /// Provides ciphertext, which must stay valid until `handshake` and `read` have consumed it.
  package func receive(_ bytes: UnsafeRawBufferPointer) {
    precondition(buffers.pointee.input_count == 0, "earlier input was not consumed")
    buffers.pointee.input = bytes.baseAddress
    buffers.pointee.input_count = bytes.count
  }

  /// Whether `read` has work to do.
  package var hasInput: Bool { buffers.pointee.input_count > 0 || mayHaveBufferedInput }

  /// Continues the handshake. It consumes all input, unless it completes.
  package func handshake() throws(TLSError) {
    ERR_clear_error()
    let result = SSL_do_handshake(ssl)
    guard result == 1 else {
      guard SSL_get_error(ssl, result) == SSL_ERROR_WANT_READ else { throw failure() }
      return
    }
    // OpenSSL falls back to certificates if the key was not accepted.
    guard !context.usesSharedKey || SSL_session_reused(ssl) == 1 else { throw failure() }
    authorityKey = kvd_tls_trust_anchor(ssl).map(Certificate.keyDigest)
    isEstablished = true
    ERR_clear_error()
  }

  /// Decrypts until the input is consumed or the buffer is full. Returns the number of bytes written.
  package func read(into buffer: UnsafeMutableRawBufferPointer) throws(TLSError) -> Int {
    var total = 0
    while hasInput, total < buffer.count {
      var count = 0
      guard SSL_read_ex(ssl, buffer.baseAddress! + total, buffer.count - total, &count) == 1 else {
        switch SSL_get_error(ssl, 0) {
        case SSL_ERROR_WANT_READ: break
        case SSL_ERROR_ZERO_RETURN: isClosedByPeer = true
        default: throw failure()
        }
        discardInput()
        break
      }
      total += count
      mayHaveBufferedInput = total == buffer.count && SSL_pending(ssl) > 0
    }
    // Some messages demand a reply, and the peer may never read it.
    guard buffers.pointee.output_count <= Self.chunkBytes else {
      discardInput()
      throw TLSError("the \(peer) does not read the replies to its TLS messages")
    }
    return total
  }

  private func discardInput() {
    buffers.pointee.input_count = 0
    mayHaveBufferedInput = false
  }

  // MARK: Sending

  /// Queues plaintext, which must stay valid while `hasPlaintext`. It is encrypted once the session is established.
  package func enqueue(_ head: UnsafeRawBufferPointer, _ tail: UnsafeRawBufferPointer = .init(start: nil, count: 0)) {
    precondition(!hasPlaintext, "earlier plaintext was not sent")
    self.head = head
    self.tail = tail
  }

  /// Whether queued plaintext remains to be encrypted.
  package var hasPlaintext: Bool { !head.isEmpty || !tail.isEmpty }

  /// Whether the protocol itself has produced bytes to send.
  package var hasOutput: Bool { buffers.pointee.output_count > 0 }

  /// Drops the queued plaintext.
  package func discardPlaintext() {
    head = UnsafeRawBufferPointer(start: nil, count: 0)
    tail = head
  }

  /// Returns the next bytes to send, or nil if there are none. They stay valid until `chunkSent`.
  package func nextChunk() throws(TLSError) -> UnsafeRawBufferPointer? {
    if isEstablished, hasPlaintext { try encrypt() }
    let count = buffers.pointee.output_count
    guard count > 0 else { return nil }
    swap(&chunk.bytes, &buffers.pointee.output)
    swap(&chunk.capacity, &buffers.pointee.output_capacity)
    buffers.pointee.output_count = 0
    return UnsafeRawBufferPointer(start: chunk.bytes, count: count)
  }

  /// Releases the last chunk.
  package func chunkSent() {
    if buffers.pointee.output == nil, hasPlaintext || chunk.capacity <= Self.retainedBytes {
      (buffers.pointee.output, buffers.pointee.output_capacity) = chunk
    } else {
      free(chunk.bytes)
    }
    chunk = (nil, 0)
  }

  /// Queues close_notify. Receiving may continue.
  package func close() {
    guard isEstablished, SSL_get_shutdown(ssl) & SSL_SENT_SHUTDOWN == 0 else { return }
    discardPlaintext()
    if SSL_shutdown(ssl) < 0 { ERR_clear_error() }
  }

  private func encrypt() throws(TLSError) {
    var remaining = min(head.count + tail.count, Self.chunkBytes)
    _ = kvd_tls_reserve(buffers, remaining + (remaining / Self.recordBytes + 1) * Self.recordOverhead)
    while remaining > 0 {
      if head.isEmpty { swap(&head, &tail) }
      let count = min(remaining, Self.recordBytes)
      guard count <= head.count ? writeRecord(head.baseAddress, count) : writeJoinedRecord(count) else {
        throw failure()
      }
      tail = UnsafeRawBufferPointer(rebasing: tail[max(0, count - head.count)...])
      head = UnsafeRawBufferPointer(rebasing: head[min(count, head.count)...])
      remaining -= count
    }
  }

  /// Writes the rest of the head and the start of the tail as one record.
  private func writeJoinedRecord(_ count: Int) -> Bool {
    withUnsafeTemporaryAllocation(byteCount: count, alignment: 16) { record in
      record.copyMemory(from: head)
      (record.baseAddress! + head.count).copyMemory(from: tail.baseAddress!, byteCount: count - head.count)
      return writeRecord(record.baseAddress, count)
    }
  }

  private func writeRecord(_ bytes: UnsafeRawPointer?, _ count: Int) -> Bool {
    if recordsUnderKey >= recordsPerKey {
      recordsUnderKey = 0
      if SSL_version(ssl) == TLS1_3_VERSION, SSL_key_update(ssl, SSL_KEY_UPDATE_NOT_REQUESTED) != 1 { return false }
    }
    recordsUnderKey += 1
    var written = 0
    return SSL_write_ex(ssl, bytes, count, &written) == 1
  }

  // MARK: Errors

  private var peer: String { context.usesSharedKey ? "other node" : serverName == nil ? "client" : "server" }

  /// Describes the error that OpenSSL has just reported, and drops all input and plaintext.
  private func failure() -> TLSError {
    discardInput()
    discardPlaintext()
    let reason = TLSError.takeReason()
    if context.usesSharedKey, !isEstablished {
      let versions = [SSL_R_NO_PROTOCOLS_AVAILABLE, SSL_R_UNSUPPORTED_PROTOCOL, SSL_R_TLSV1_ALERT_PROTOCOL_VERSION]
      if versions.contains(reason.code) {
        return TLSError("links need TLS 1.3, which the OpenSSL configuration of a node forbids (\(reason.text))")
      }
      return TLSError("the other node does not have the same cluster key (\(reason.text))")
    }
    let verification = Int32(SSL_get_verify_result(ssl))
    guard verification == X509_V_OK else {
      return TLSError(verification: verification, peer: peer, name: serverName ?? "")
    }
    return TLSError(protocolReason: reason, peer: peer)
  }
}
