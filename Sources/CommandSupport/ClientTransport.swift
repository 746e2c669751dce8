import Glibc
import Reactor
import Synchronization
import TLS
import Wire

/// The TLS settings of the commands, from the environment.
package enum ClientTLS {
  /// The environment variables that configure TLS.
  package static let variables = ["KVD_CA_FILE", "KVD_CERT_FILE", "KVD_KEY_FILE", "KVD_SERVER_NAME"]

  /// The certificate files that the variables name.
  package static let files = ClientFiles(
    authorities: value("KVD_CA_FILE"), certificate: value("KVD_CERT_FILE"), key: value("KVD_KEY_FILE"))
  /// The name that certificates must match instead of the address's host.
  package static var serverName: String? { value("KVD_SERVER_NAME") }

  private static func value(_ variable: String) -> String? {
    let text = SettingText.tidy(getenv(variable).map { String(cString: $0) } ?? "", "tls-cert")
    return text.isEmpty ? nil : text
  }

  private static let firstHost = Mutex<String?>(nil)

  /// The name to verify at `host:port`. A command first connects to the node that the user named, and then perhaps to
  /// other members. Those that advertise a DNS name must match it, and the others the first name.
  static func name(for address: String) -> String {
    let host = String(address[..<(address.lastIndex(of: ":") ?? address.endIndex)].filter { $0 != "[" && $0 != "]" })
    return serverName
      ?? firstHost.withLock {
        $0 = $0 ?? host
        return JoinTargets.hasHostName(address) ? host : $0 ?? host
      }
  }

  /// Returns the message for an error, with the variable that may fix it.
  static func message(_ error: TLSError, address: String) -> String {
    let hints = [
      ("trusted authority", " Set KVD_CA_FILE, and check that the node's --tls-cert includes the intermediates."),
      ("contains no private key", " Set KVD_KEY_FILE."),
      ("for the name", " Use a name that the certificate lists, or set KVD_SERVER_NAME."),
      ("requires a client certificate", " Set KVD_CERT_FILE and KVD_KEY_FILE."),
    ]
    return "TLS connection to \(address) failed: \(error).\(hints.first { error.description.contains($0.0) }?.1 ?? "")"
  }
}

/// A blocking connection of a command, with or without TLS.
final class ClientTransport {
  private let socket: BlockingSocket
  private let address: String
  private let session: TLSSession?

  /// Connects, and verifies the server if TLS is used.
  ///
  /// - Parameter timeout: seconds for each step; 0 for no limit.
  /// - Throws: `ReactorError` or `ClientFailure`.
  init(address: String, usesTLS: Bool, timeout: Int) throws {
    let session = try Self.makeSession(address, usesTLS: usesTLS)
    socket = try BlockingSocket(connectingTo: SocketAddress.parse(address), patience: timeout)
    self.address = address
    self.session = session
    if let session { try handshake(session) }
  }

  private static func makeSession(_ address: String, usesTLS: Bool) throws -> TLSSession? {
    do throws(TLSError) {
      guard usesTLS else { return nil }
      return try TLSSession(connecting: ClientTLS.files.context(), serverName: ClientTLS.name(for: address))
    } catch {
      throw ClientFailure(description: ClientTLS.message(error, address: address))
    }
  }

  /// Sends all bytes.
  func write(_ bytes: [UInt8]) throws {
    guard let session else { return try socket.write(bytes) }
    try bytes.withUnsafeBytes {
      session.enqueue($0)
      defer { session.discardPlaintext() }
      try flush(session)
    }
  }

  /// Appends the next bytes; returns false at the end of the stream.
  func readSome(into bytes: inout [UInt8]) throws -> Bool {
    guard let session else { return try socket.readSome(into: &bytes) }
    let count = bytes.count
    while bytes.count == count {
      var input: [UInt8] = []
      guard !session.isClosedByPeer, try socket.readSome(into: &input) else { return false }
      try process(input, session, into: &bytes)
    }
    return true
  }

  private func handshake(_ session: TLSSession) throws {
    var input: [UInt8] = []
    while true {
      // A server sends no plaintext before it has the request.
      var unexpected: [UInt8] = []
      try process(input, session, into: &unexpected)
      try flush(session)
      if session.isEstablished { return }
      input = []
      guard try socket.readSome(into: &input) else {
        throw ClientFailure(description: "\(address) closed the connection during the TLS handshake.")
      }
    }
  }

  private func process(_ input: [UInt8], _ session: TLSSession, into bytes: inout [UInt8]) throws {
    do {
      try input.withUnsafeBytes {
        session.receive($0)
        if !session.isEstablished { try session.handshake() }
        while session.hasInput {
          bytes += try [UInt8](unsafeUninitializedCapacity: TLSSession.chunkBytes) { buffer, count in
            count = try session.read(into: UnsafeMutableRawBufferPointer(buffer))
          }
        }
      }
    } catch let error as TLSError {
      // The alert tells the server why.
      try? flush(session)
      throw ClientFailure(description: ClientTLS.message(error, address: address))
    }
  }

  private func flush(_ session: TLSSession) throws {
    while let chunk = try session.nextChunk() {
      defer { session.chunkSent() }
      try socket.write([UInt8](chunk))
    }
  }
}
