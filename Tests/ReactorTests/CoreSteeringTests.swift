import Glibc
import Testing

@testable import Reactor

/// Connections that choose the listener of a group by their source port.
@Suite struct CoreSteeringTests {
  /// Accepts one connection. Returns the index of the listener that had it.
  private func accepting(_ listeners: [Int32]) throws -> Int {
    var polls = listeners.map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
    try #require(poll(&polls, nfds_t(polls.count), 30_000) == 1)
    let index = try #require(polls.firstIndex { $0.revents != 0 })
    Glibc.close(accept(listeners[index], nil, nil))
    return index
  }

  private func withGroup(_ text: String, _ body: (SocketAddress, [Int32]) throws -> Void) throws {
    let first = try Listener.listen(on: try SocketAddress.parse(text), shared: true)
    let others = try (1..<4).map { _ in try Listener.another(like: first).take() }
    defer { for descriptor in others { Glibc.close(descriptor) } }
    first.steerBySourcePort(cores: 4)
    try body(first.address, [first.descriptor] + others)
    withExtendedLifetime(first.descriptor) {}
  }

  @Test("a core reaches a core that has its partitions", arguments: [2, 4, 8])
  func sameRange(cores: Int) throws {
    try withGroup("127.0.0.1:0") { address, listeners in
      for core in (0..<40).map({ $0 % cores }) {
        let descriptor = try #require(CoreSteering(core: core, of: cores).socket(for: address))
        defer { Glibc.close(descriptor) }
        try #require(address.withSockaddr { Glibc.connect(descriptor, $0, $1) } == 0)
        #expect((core * 4 / cores...((core + 1) * 4 - 1) / cores).contains(try accepting(listeners)))
      }
    }
  }

  @Test("ordinary clients reach all cores")
  func spread() throws {
    try withGroup("127.0.0.1:0") { address, listeners in
      let reached = try (0..<100).map { _ in try withExtendedLifetime(try Client(address)) { try accepting(listeners) }
      }
      #expect(Set(reached).count == 4)
    }
  }

  @Test("a server can listen on the port that a connection was given")
  func portStaysUsable() throws {
    try withGroup("127.0.0.1:0") { address, _ in
      let descriptor = try #require(CoreSteering(core: 1, of: 4).socket(for: address))
      defer { Glibc.close(descriptor) }
      try #require(address.withSockaddr { Glibc.connect(descriptor, $0, $1) } == 0)
      let own = try #require(localAddress(of: descriptor))
      let listening = try Listener.listen(on: own, timeout: 0).address
      #expect(listening == own)
    }
  }
}
