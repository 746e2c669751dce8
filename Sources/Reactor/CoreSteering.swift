import CIOUring
import Glibc

/// Lets a connection choose the core that accepts it, by its source port.
///
/// The listening side hashes the source port to a 16-bit position, and gives each core an equal range of positions. The
/// connecting side picks a port whose position is in the range of its own core. Partitions are divided among cores in
/// the same order, so both ends of the connection have the same partitions. Other clients are spread evenly, and so
/// are connections whose port is translated on the way.
package struct CoreSteering: Sendable {
  private let core: Int
  private let cores: Int

  /// 2^16 divided by the golden ratio: consecutive ports get distant positions.
  static var multiplier: UInt16 { 40503 }

  package init(core: Int, of cores: Int) {
    self.core = core
    self.cores = cores
  }

  /// The core that accepts connections from a port.
  static func core(of port: UInt16, cores: Int) -> Int { (Int(port &* multiplier) * cores) >> 16 }

  /// Installs the rule for a group of listeners, one per core in the order in which they were opened. If the kernel
  /// refuses, it spreads connections by their hash.
  static func install(on listener: Int32, cores: Int) {
    kvd_steer_by_source_port(listener, UInt32(multiplier), UInt32(cores))
  }

  /// A socket that is bound to a suitable port; nil if the kernel offered none.
  func socket(for destination: SocketAddress) -> Int32? {
    for _ in 0..<(cores > 1 ? 16 * cores : 0) {
      let descriptor = Glibc.socket(destination.family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
      guard descriptor >= 0 else { return nil }
      let port = kvd_bind_any_port(descriptor, destination.family)
      // A socket that has its destination's port may connect to itself.
      if port > 0, port != destination.port, Self.core(of: UInt16(port), cores: cores) == core { return descriptor }
      Glibc.close(descriptor)
      if port < 0 { return nil }
    }
    return nil
  }
}
