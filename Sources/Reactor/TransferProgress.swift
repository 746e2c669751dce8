import CIOUring

/// The progress of a TCP connection as the kernel sees it (TCP_INFO in tcp(7)).
///
/// Completed sends don't show slow progress: a socket buffer holds megabytes, and takes more only when a third of it is
/// free.
package struct TransferProgress: Sendable {
  /// Bytes received, plus bytes sent and acknowledged.
  package let bytes: UInt64
  /// Milliseconds since the peer last took data.
  package let sendIdleTime: UInt64
  /// Milliseconds since the peer last took or sent data.
  package let idleTime: UInt64

  init?(descriptor: Int32) {
    var progress = kvd_tcp_progress()
    guard kvd_read_tcp_progress(descriptor, &progress) else { return nil }
    bytes = progress.bytes
    // A dead peer is sent retransmissions but acknowledges nothing. One that doesn't read acknowledges window probes
    // but is sent no data.
    sendIdleTime = UInt64(max(progress.since_data_sent, progress.since_ack))
    idleTime = min(sendIdleTime, UInt64(progress.since_data_received))
  }
}
