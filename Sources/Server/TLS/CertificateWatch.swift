import Basics
import Glibc
import Reactor
import TLS

/// Polls the certificate, key and client authorities on its own thread, and publishes changes to the cores.
///
/// The paths are opened each time, because Kubernetes replaces a symbolic link that leads to them. A change is loaded
/// once two polls find the same content, so that files which are still being written are not.
struct CertificateWatch {
  private let shared: SharedState
  private let paths: CertificatePaths
  private var active: CertificatePaths.Content
  private var context: TLSContext
  private var previous: Result<CertificatePaths.Content, TLSError>
  /// What was last logged, so that it is logged once.
  private var reloadFailure: TLSError?
  private var violation: String?
  private var chainViolation: String?

  /// Microseconds between polls.
  private static var interval: UInt32 { 500_000 }

  /// Starts the thread if the node has a certificate. It ends with the process.
  static func start(_ shared: SharedState) throws {
    guard shared.settings.tls.certificates != nil else { return }
    try Thread.start(name: "kvd-certs") {
      var watch = CertificateWatch(shared)
      while true {
        watch.checkValidity()
        usleep(CertificateWatch.interval)
        watch.poll()
      }
    }.detach()
  }

  private init(_ shared: SharedState) {
    self.shared = shared
    (paths, active, context) = shared.settings.tls.certificates!
    previous = .success(active)
  }

  private var now: Int64 { Int64(Clock.realtime() / 1_000_000_000) }

  /// An invalid certificate does not stop the node: its data and links do not depend on it.
  private mutating func checkValidity() {
    let current = context.leafValidity?.violation(at: now)
    if let current, current != violation { log(.error, "the certificate \(current); clients will reject it") }
    let chain = current == nil ? context.validity?.violation(at: now) : nil
    if let chain, chain != chainViolation {
      log(.warning, "a certificate in the chain \(chain); clients that need it will reject the chain")
    }
    (violation, chainViolation) = (current, chain)
  }

  private mutating func poll() {
    let found = Result { [paths] () throws(TLSError) in try paths.read() }
    defer { previous = found }
    guard found == previous else { return }
    do throws(TLSError) {
      let content = try found.get()
      if content != active { try activate(content) }
      reloadFailure = nil
    } catch {
      if error != reloadFailure { log(.error, "the TLS files cannot be reloaded; the old ones stay in use: \(error)") }
      reloadFailure = error
    }
    shared.tls.isReloadFailing.store(reloadFailure != nil, ordering: .relaxed)
  }

  private mutating func activate(_ content: CertificatePaths.Content) throws(TLSError) {
    let new = try content.makeContext()
    if violation == nil, let reason = new.leafValidity?.violation(at: now) {
      throw TLSError("the certificate in \"\(paths.certificate)\" \(reason)")
    }
    (active, context) = (content, new)
    shared.publish(new)
    log(.notice, "reloaded the TLS files")
  }

  private func log(_ level: LogLevel, _ message: String) {
    let expiry = Validity.text(context.validity?.end ?? 0)
    shared.log.write(level, message, [("type", "TLS"), ("file", paths.certificate), ("expires", expiry)])
  }
}
