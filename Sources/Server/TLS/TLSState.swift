import Synchronization
import TLS

/// The TLS state that all cores share: the current certificate, and the metrics.
final class TLSState: Sendable {
  /// The context for new clients; nil without a certificate.
  let serverContext: Mutex<TLSContext?>
  let encryptedClients = Atomic<Int>(0)
  let plainClients = Atomic<Int>(0)
  let plainClientsTotal = Atomic<Int>(0)
  let encryptedLinks = Atomic<Int>(0)
  let plainLinks = Atomic<Int>(0)
  let plainRejections = Atomic<Int>(0)
  let handshakes = Atomic<Int>(0)
  let handshakeFailures = Atomic<Int>(0)
  /// Whether the certificate files have a content that could not be loaded.
  let isReloadFailing = Atomic<Bool>(false)

  init(_ context: TLSContext?) { serverContext = Mutex(context) }

  /// The lines for `/metrics`.
  func metricsText() -> String {
    var text = ""
    func add(_ name: String, _ help: String, _ samples: [(labels: String, value: Int)]) {
      text += "# HELP \(name) \(help)\n# TYPE \(name) \(name.hasSuffix("_total") ? "counter" : "gauge")\n"
      for sample in samples { text += "\(name)\(sample.labels) \(sample.value)\n" }
    }
    func add(_ name: String, _ help: String, _ value: borrowing Atomic<Int>) {
      add(name, help, [("", value.load(ordering: .relaxed))])
    }
    add("kvd_tls_handshakes_total", "Completed TLS handshakes.", handshakes)
    add("kvd_tls_handshake_failures_total", "TLS handshakes that failed or timed out.", handshakeFailures)
    add("kvd_tls_links", "Open connections with other nodes that use TLS.", encryptedLinks)
    add("kvd_tls_plain_links", "Open connections with other nodes that do not use TLS.", plainLinks)
    add("kvd_tls_plain_rejected_total", "Connections rejected because they did not use TLS.", plainRejections)
    guard let context = serverContext.withLock({ $0 }) else { return text }
    add("kvd_tls_connections", "Open client connections that use TLS.", encryptedClients)
    add("kvd_tls_plain_connections", "Open client connections without TLS, excluding probes.", plainClients)
    add(
      "kvd_tls_plain_connections_total", "Client connections served without TLS, excluding probes.", plainClientsTotal)
    let expiries = [("server", context.validity?.end), ("client_ca", context.authoritiesExpiry)]
    add(
      "kvd_tls_certificate_expiry_timestamp_seconds", "When a certificate expires, in seconds since 1970.",
      expiries.compactMap { name, time in time.map { ("{certificate=\"\(name)\"}", Int($0)) } })
    add(
      "kvd_tls_reload_failing", "1 while changed certificate files cannot be loaded.",
      [("", isReloadFailing.load(ordering: .relaxed) ? 1 : 0)])
    return text
  }
}
