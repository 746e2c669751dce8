#if TLSSupport
  import TLS

  /// The TLS options of a client. Requires the package trait `TLSSupport`.
  ///
  /// ```swift
  /// var configuration = KVClient.Configuration(join: ["kv.example.com"])
  /// configuration.tls = KVTLS(caFile: "/etc/kvd/ca.crt")
  /// ```
  ///
  /// The files are in PEM format. They are read for each new connection, so renewed certificates need no restart.
  public struct KVTLS: Sendable {
    /// The authorities to trust; nil for those of the system.
    public var caFile: String?
    /// The client's certificate chain, if the nodes were started with `--tls-client-ca`.
    public var certificateFile: String?
    /// The private key of the certificate; nil if it is in `certificateFile`.
    public var keyFile: String?
    /// The name that every node's certificate must match. By default, a configured node must match its host, and any
    /// other node the first configured host. Required if the nodes are discovered.
    public var serverName: String?

    /// Creates options that verify the nodes.
    public init(
      caFile: String? = nil, certificateFile: String? = nil, keyFile: String? = nil, serverName: String? = nil
    ) {
      self.caFile = caFile
      self.certificateFile = certificateFile
      self.keyFile = keyFile
      self.serverName = serverName
    }

    /// - Throws: `KVError.refused` if the files cannot be used.
    func encryption() throws(KVError) -> ClientEncryption {
      let files = ClientFiles(authorities: caFile, certificate: certificateFile, key: keyFile)
      do { _ = try files.context() } catch { throw .refused(status: 400, reason: "TLS cannot be enabled: \(error).") }
      return ClientEncryption(serverName: serverName) { try TLSSession(connecting: files.context(), serverName: $0) }
    }
  }
#endif
