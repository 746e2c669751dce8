internal import COpenSSL

/// Credentials and protocol settings for sessions. Immutable after initialization, so threads can share it.
package final class TLSContext: @unchecked Sendable {
  /// A certificate chain, leaf first, and the leaf's private key. Both may be in the same file.
  package struct Identity: Equatable, Sendable {
    let chain: PEMFile
    let key: PEMFile

    package init(chain: PEMFile, key: PEMFile) {
      self.chain = chain
      self.key = key
    }
  }

  let handle: OpaquePointer
  /// The period in which all certificates of the own chain are valid; nil without an identity.
  package private(set) var validity: Validity?
  /// That of the first certificate alone. Clients may not need the others.
  package private(set) var leafValidity: Validity?
  /// Whether the context uses `sharedKeyCipher` although the system's configuration excludes it.
  package private(set) var usesExcludedCipher = false
  /// When the last of the trusted authorities expires, in seconds since 1970; nil if none were given.
  package private(set) var authoritiesExpiry: Int64?
  private var authorityKeys: Set<[UInt8]> = []
  /// The keys that a server accepts. A client offers the first.
  private var sharedKeys: [SharedKey] = []

  /// The start of every pre-shared key's identity. It is visible in the ClientHello.
  package static let sharedKeyPrefix = Array("kvd-psk-1:".utf8)

  /// A pre-shared key is bound to the hash of one cipher, so all nodes must use the same.
  package static let sharedKeyCipher = "TLS_AES_128_GCM_SHA256"

  var usesSharedKey: Bool { !sharedKeys.isEmpty }

  private init(minimumVersion: Int32) throws(TLSError) {
    guard let handle = kvd_tls_context_new(minimumVersion) else { throw .pending("OpenSSL cannot be initialized") }
    self.handle = handle
  }

  deinit { SSL_CTX_free(handle) }

  /// A context for servers.
  ///
  /// - Parameter clientAuthorities: if given, clients must present a certificate that one of these has signed.
  package static func server(_ identity: Identity, clientAuthorities: PEMFile?) throws(TLSError) -> TLSContext {
    let context = try TLSContext(minimumVersion: TLS1_2_VERSION)
    try context.use(identity)
    guard X509_check_purpose(SSL_CTX_get0_certificate(context.handle), X509_PURPOSE_SSL_SERVER, 0) == 1 else {
      ERR_clear_error()
      throw TLSError("the key usage of the certificate in \"\(identity.chain.path)\" excludes server authentication")
    }
    guard !kvd_tls_has_explicit_curve(context.handle) else {
      throw TLSError(
        "the key in \"\(identity.chain.path)\" has explicit curve parameters, which clients reject: use a named curve")
    }
    guard kvd_tls_try_handshake(context.handle) else {
      throw .pending("the certificate in \"\(identity.chain.path)\" cannot complete a handshake")
    }
    if let clientAuthorities {
      // Browsers choose their certificate by these names.
      for authority in try context.trust(clientAuthorities) { SSL_CTX_add_client_CA(context.handle, authority.x509) }
      SSL_CTX_set_verify(context.handle, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nil)
    }
    SSL_CTX_set_alpn_select_cb(
      context.handle,
      { _, selected, selectedCount, offered, offeredCount, _ in
        // A list of names, each preceded by its length (RFC 7301).
        for name in ["http/1.1", "http/1.0"] {
          var rest = UnsafeBufferPointer(start: offered, count: Int(offeredCount))[...]
          while let count = rest.popFirst() {
            if rest.prefix(Int(count)).elementsEqual(name.utf8) {
              (selected!.pointee, selectedCount!.pointee) = (offered! + rest.startIndex, count)
              return SSL_TLSEXT_ERR_OK
            }
            rest = rest.dropFirst(Int(count))
          }
        }
        return SSL_TLSEXT_ERR_ALERT_FATAL
      }, nil)
    return context
  }

  /// A context for clients, which always verify the server.
  ///
  /// - Parameter authorities: nil for those of the system.
  package static func client(authorities: PEMFile?, identity: Identity?) throws(TLSError) -> TLSContext {
    let context = try TLSContext(minimumVersion: TLS1_2_VERSION)
    if let identity { try context.use(identity) }
    if let authorities {
      _ = try context.trust(authorities)
    } else if SSL_CTX_set_default_verify_paths(context.handle) != 1 {
      throw .pending("the system's certificate authorities cannot be loaded")
    }
    return context
  }

  /// A context for both ends of connections that are authenticated by a secret instead of certificates: TLS 1.3 with
  /// an external pre-shared key and an ephemeral key exchange (RFC 8446, section 2.2; RFC 9257).
  ///
  /// - Parameter secrets: at least one. A server accepts all, and a client uses the first.
  package static func sharing(_ secrets: [[UInt8]]) throws(TLSError) -> TLSContext {
    precondition(!secrets.isEmpty, "a shared key requires a secret")
    let context = try TLSContext(minimumVersion: TLS1_3_VERSION)
    for secret in secrets { context.sharedKeys.append(try SharedKey(secret)) }
    context.usesExcludedCipher = !kvd_tls_has_cipher(context.handle, sharedKeyCipher)
    SSL_CTX_set_ciphersuites(context.handle, sharedKeyCipher)
    SSL_CTX_set_ex_data(context.handle, 0, Unmanaged.passUnretained(context).toOpaque())
    SSL_CTX_set_psk_use_session_callback(context.handle) { ssl, _, identity, identityCount, session in
      let key = TLSContext.of(ssl).sharedKeys[0]
      (identity!.pointee, identityCount!.pointee) = (UnsafePointer(key.identity.baseAddress), key.identity.count)
      session!.pointee = kvd_tls_psk_session(ssl, key.bytes, key.bytes.count)
      return session!.pointee == nil ? 0 : 1
    }
    SSL_CTX_set_psk_find_session_callback(context.handle) { ssl, identity, identityCount, session in
      let offered = UnsafeBufferPointer(start: identity, count: identityCount)
      let key = TLSContext.of(ssl).sharedKeys.first { $0.identity.elementsEqual(offered) }
      session!.pointee = key.flatMap { kvd_tls_psk_session(ssl, $0.bytes, $0.bytes.count) }
      return 1
    }
    return context
  }

  /// The context of a connection that uses a shared key. Its session keeps it alive.
  private static func of(_ ssl: OpaquePointer?) -> TLSContext {
    Unmanaged<TLSContext>.fromOpaque(SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), 0)).takeUnretainedValue()
  }

  /// Whether this context trusts the authority that vouched for the peer of an established session. True if the peer
  /// presented no certificate.
  package func trustsAuthority(of session: TLSSession) -> Bool {
    session.authorityKey.map(authorityKeys.contains) ?? true
  }

  private func use(_ identity: Identity) throws(TLSError) {
    let chain = try identity.chain.certificates()
    let key = try identity.key.privateKey()
    defer { EVP_PKEY_free(key) }
    guard X509_check_private_key(chain[0].x509, key) == 1 else {
      let match = chain.firstIndex { X509_check_private_key($0.x509, key) == 1 }
      ERR_clear_error()
      throw TLSError(
        "the private key in \"\(identity.key.path)\" does not match the first certificate in \"\(identity.chain.path)\""
          + (match.map { ", but certificate \($0 + 1), which must come first" } ?? ""))
    }
    guard SSL_CTX_use_certificate(handle, chain[0].x509) == 1, SSL_CTX_use_PrivateKey(handle, key) == 1,
      chain.dropFirst().allSatisfy({ kvd_tls_add_to_chain(handle, $0.x509) })
    else { throw .pending("the certificate in \"\(identity.chain.path)\" cannot be used") }
    leafValidity = chain[0].validity
    validity = Validity(start: chain.map(\.validity.start).max()!, end: chain.map(\.validity.end).min()!)
  }

  private func trust(_ file: PEMFile) throws(TLSError) -> [Certificate] {
    let authorities = try file.certificates()
    for authority in authorities {
      guard X509_STORE_add_cert(SSL_CTX_get_cert_store(handle), authority.x509) == 1 else {
        throw .pending("the authorities in \"\(file.path)\" cannot be used")
      }
      authorityKeys.insert(Certificate.keyDigest(authority.x509))
    }
    authoritiesExpiry = authorities.map(\.validity.end).max()
    return authorities
  }
}

/// A pre-shared key and its public identity, both derived from a secret with HKDF.
private final class SharedKey {
  let bytes: [UInt8]
  /// Has a fixed address, because OpenSSL reads it after the callback has returned.
  let identity: UnsafeMutableBufferPointer<UInt8>

  init(_ secret: [UInt8]) throws(TLSError) {
    var (key, name) = ([UInt8](repeating: 0, count: 32), [UInt8](repeating: 0, count: 16))
    guard kvd_tls_hkdf(secret, secret.count, "kvd tls key", &key, 32),
      kvd_tls_hkdf(secret, secret.count, "kvd tls identity", &name, 16)
    else { throw .pending("the pre-shared key cannot be derived") }
    let digits = Array("0123456789abcdef".utf8)
    let text = TLSContext.sharedKeyPrefix + name.flatMap { [digits[Int($0 >> 4)], digits[Int($0 & 15)]] }
    bytes = key
    identity = .allocate(capacity: text.count)
    _ = identity.initialize(from: text)
  }

  deinit { identity.deallocate() }
}
