internal import COpenSSL
import Glibc
import Wire

/// The content of a file with certificates or a private key (RFC 7468).
package struct PEMFile: Equatable, Sendable {
  /// For error messages.
  package let path: String
  private let bytes: [UInt8]

  /// Bytes. A bundle of all public authorities has about 200 KiB.
  private static var maximumCount: Int { 4 << 20 }

  /// Reads a file, which may have a byte order mark or be in UTF-16.
  package init(path: String) throws(TLSError) {
    func failure() -> TLSError { TLSError("cannot read \"\(path)\": \(String(cString: strerror(errno)))") }
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw failure() }
    defer { close(descriptor) }
    var content: [UInt8] = []
    var chunk = [UInt8](repeating: 0, count: 16 << 10)
    while true {
      let count = read(descriptor, &chunk, chunk.count)
      if count == 0 { break }
      guard count > 0 || errno == EINTR else { throw failure() }
      content += chunk[..<max(0, count)]
      guard content.count <= Self.maximumCount else { throw TLSError("\"\(path)\" is larger than 4 MiB") }
    }
    guard !content.isEmpty else { throw TLSError("\"\(path)\" is empty") }
    self.path = path
    bytes = content.withUnsafeBytes { JSONEncoding(of: $0).decode($0) }
  }

  private func withBIO<Result>(_ body: (OpaquePointer?) -> Result) -> Result {
    bytes.withUnsafeBytes {
      let bio = BIO_new_mem_buf($0.baseAddress, Int32($0.count))
      defer { BIO_free(bio) }
      return body(bio)
    }
  }

  /// The certificates in their order; at least one.
  func certificates() throws(TLSError) -> [Certificate] {
    let certificates = withBIO { bio in
      var found: [Certificate] = []
      while let x509 = PEM_read_bio_X509(bio, nil, { _, _, _, _ in -1 }, nil) { found.append(Certificate(x509)) }
      return found
    }
    let reason = TLSError.takeReason()
    guard reason.code == PEM_R_NO_START_LINE else {
      throw TLSError("certificate \(certificates.count + 1) in \"\(path)\" is damaged: \(reason.text)")
    }
    guard !certificates.isEmpty else { throw missing("certificate") }
    return certificates
  }

  /// The first private key. The caller frees it.
  func privateKey() throws(TLSError) -> OpaquePointer {
    // The callback prevents a prompt for a passphrase.
    let key = withBIO { PEM_read_bio_PrivateKey($0, nil, { _, _, _, _ in -1 }, nil) }
    ERR_clear_error()
    if let key { return key }
    guard !contains("ENCRYPTED") else {
      throw TLSError("the private key in \"\(path)\" is encrypted; remove its passphrase with `openssl pkey`")
    }
    throw missing("private key")
  }

  private func contains(_ text: String) -> Bool { bytes.firstRange(of: Array(text.utf8)) != nil }

  /// Reports that the file lacks an item, and what it seems to contain instead.
  private func missing(_ item: String) -> TLSError {
    let labels = [
      ("PRIVATE KEY-", "a private key"), ("CERTIFICATE REQUEST-", "a signing request"),
      ("CERTIFICATE-", "a certificate"),
    ]
    let found = labels.first { contains($0.0) && $0.1 != "a \(item)" }.map { ", only \($0.1)" }
    // An ASN.1 sequence, which starts both formats.
    let advice = bytes.first == 0x30 ? "; convert DER or PKCS #12 with `openssl x509`, `pkey` or `pkcs12`" : ""
    return TLSError("\"\(path)\" contains no \(item) in PEM format\(found ?? advice)")
  }
}

/// Owns an X.509 certificate.
final class Certificate {
  let x509: OpaquePointer

  init(_ x509: OpaquePointer) { self.x509 = x509 }

  deinit { X509_free(x509) }

  var validity: Validity {
    Validity(start: kvd_tls_unix_time(X509_get0_notBefore(x509)), end: kvd_tls_unix_time(X509_get0_notAfter(x509)))
  }

  /// The SHA-256 digest of a certificate's public key, which stays the same when an authority is renewed.
  static func keyDigest(_ x509: OpaquePointer) -> [UInt8] {
    var digest = [UInt8](repeating: 0, count: 32)
    X509_pubkey_digest(x509, EVP_sha256(), &digest, nil)
    return digest
  }
}

/// The period in which a certificate is valid.
package struct Validity: Equatable, Sendable {
  /// Seconds since 1970.
  package let start: Int64
  package let end: Int64

  /// Why the certificate is invalid at a time, as in "expired on 2026-01-31T12:00:00Z"; nil if it is valid.
  package func violation(at time: Int64) -> String? {
    time > end ? "expired on \(Self.text(end))" : time < start ? "is not valid before \(Self.text(start))" : nil
  }

  /// Seconds since 1970 in the format of RFC 3339.
  package static func text(_ time: Int64) -> String {
    var bytes = [UInt8](repeating: 0, count: 24)
    Text.writeISO8601(unixMilliseconds: max(0, time) * 1000, to: &bytes)
    return String(decoding: bytes[..<19], as: UTF8.self) + "Z"
  }
}
