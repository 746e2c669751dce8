/// Encrypts one connection, without a socket. This lets KVClient use TLS without depending on OpenSSL; `TLSSession`
/// implements it and describes the order of calls.
package protocol StreamEncryption: AnyObject {
  /// Whether the handshake is complete.
  var isEstablished: Bool { get }
  /// Whether `read` has work to do.
  var hasInput: Bool { get }
  /// Provides ciphertext, which must stay valid until it is consumed.
  func receive(_ bytes: UnsafeRawBufferPointer)
  /// Continues the handshake.
  func handshake() throws
  /// Decrypts into the buffer, and returns the number of bytes written.
  func read(into buffer: UnsafeMutableRawBufferPointer) throws -> Int
  /// Queues plaintext. The next chunk takes up to 64 KiB of it.
  func enqueue(_ head: UnsafeRawBufferPointer, _ tail: UnsafeRawBufferPointer)
  /// Returns the next bytes to send, or nil if there are none.
  func nextChunk() throws -> UnsafeRawBufferPointer?
  /// Releases the last chunk.
  func chunkSent()
}
