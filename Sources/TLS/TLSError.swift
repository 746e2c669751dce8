internal import COpenSSL

/// Why a context could not be created, or why a connection failed.
package struct TLSError: Error, CustomStringConvertible, Equatable {
  /// The cause: starts in lower case, and has no final period.
  package let description: String

  package init(_ description: String) { self.description = description }

  /// Describes the first error in this thread's OpenSSL error queue, and clears the queue.
  static func pending(_ action: String) -> TLSError { TLSError("\(action): \(takeReason().text)") }

  /// Returns the first error in this thread's OpenSSL error queue, and clears the queue.
  static func takeReason() -> (code: Int32, text: String) {
    let error = ERR_get_error()
    ERR_clear_error()
    return (kvd_tls_error_reason(error), ERR_reason_error_string(error).map { String(cString: $0) } ?? "unknown error")
  }

  /// Describes a failed verification of the peer's certificate.
  ///
  /// - Parameters:
  ///   - peer: "server" or "client".
  ///   - name: the name that the certificate had to match.
  init(verification result: Int32, peer: String, name: String) {
    let subject = "the \(peer)'s certificate"
    switch result {
    case X509_V_ERR_CERT_HAS_EXPIRED: self.init("\(subject) has expired")
    case X509_V_ERR_CERT_NOT_YET_VALID: self.init("\(subject) is not valid yet")
    case X509_V_ERR_HOSTNAME_MISMATCH, X509_V_ERR_IP_ADDRESS_MISMATCH:
      self.init("\(subject) is not valid for the name \"\(name)\"")
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT, X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
      X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT, X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN,
      X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
      self.init("\(subject) is not signed by a trusted authority")
    default: self.init("\(subject) is invalid: \(String(cString: X509_verify_cert_error_string(Int(result))))")
    }
  }

  /// Describes a protocol error, or an alert from the peer.
  ///
  /// - Parameter peer: "server", "client" or "other node".
  init(protocolReason reason: (code: Int32, text: String), peer: String) {
    switch reason.code {
    case SSL_R_WRONG_VERSION_NUMBER, SSL_R_PACKET_LENGTH_TOO_LONG: self.init("the \(peer) does not use TLS")
    case SSL_R_UNSUPPORTED_PROTOCOL, SSL_R_TLSV1_ALERT_PROTOCOL_VERSION:
      self.init("the \(peer) supports no permitted TLS version")
    case SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE: self.init("the \(peer) sent no certificate")
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED: self.init("the \(peer) requires a client certificate")
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA: self.init("the \(peer) does not trust the authority of our certificate")
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED: self.init("the \(peer) reports that our certificate has expired")
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE, SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN,
      SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
      self.init("the \(peer) rejected our certificate")
    default: self.init(reason.text)
    }
  }
}
