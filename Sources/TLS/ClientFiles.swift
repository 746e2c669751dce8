import Synchronization

/// The paths of a client's authorities, certificate and private key.
package final class ClientFiles: Sendable {
  private struct Loaded {
    let authorities: PEMFile?
    let identity: TLSContext.Identity?
    let context: TLSContext
  }

  private let authorities: String?
  private let certificate: String?
  private let key: String?
  private let loaded = Mutex<Loaded?>(nil)

  /// - Parameters:
  ///   - authorities: nil for those of the system.
  ///   - key: nil if it is in the certificate's file.
  package init(authorities: String?, certificate: String?, key: String?) {
    self.authorities = authorities
    self.certificate = certificate
    self.key = key
  }

  /// Returns a context with the current content of the files. If they cannot be used, as while they are being
  /// replaced, returns the previous context if there is one.
  package func context() throws(TLSError) -> TLSContext {
    let previous = loaded.withLock { $0 }
    do {
      let current = try load(reusing: previous)
      loaded.withLock { $0 = current }
      return current.context
    } catch {
      guard let previous else { throw error }
      return previous.context
    }
  }

  private func load(reusing previous: Loaded?) throws(TLSError) -> Loaded {
    guard certificate != nil || key == nil else { throw TLSError("a private key was given without a certificate") }
    let trusted = try authorities.map(PEMFile.init(path:))
    var identity: TLSContext.Identity?
    if let certificate {
      identity = .init(chain: try PEMFile(path: certificate), key: try PEMFile(path: key ?? certificate))
    }
    if let previous, previous.authorities == trusted, previous.identity == identity { return previous }
    return Loaded(
      authorities: trusted, identity: identity, context: try .client(authorities: trusted, identity: identity))
  }
}
