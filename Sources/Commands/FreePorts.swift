import Reactor

/// Chooses loopback ports for the nodes that a command starts.
enum FreePorts {
  /// Checks that the wanted ports are free, and replaces each 0 with a port chosen by the kernel.
  ///
  /// All ports are bound at the same time, because the kernel may choose a port again as soon as it is closed.
  static func find(_ wanted: some Collection<UInt16>) throws(ReactorError) -> [UInt16] {
    guard let port = wanted.first else { return [] }
    let listener = try Listener.listen(on: SocketAddress.parse("127.0.0.1:\(port)"), timeout: 0)
    let others = try find(wanted.dropFirst())
    return [listener.address.port] + others
  }
}
