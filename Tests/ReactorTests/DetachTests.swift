import Testing

@testable import Reactor

@Suite struct DetachTests {
  @Test("no byte is lost or repeated when a socket moves between loops while it receives", arguments: backends)
  func transfer(backend: Backend) throws {
    var (source, target) = (try Server(backend), try Server(backend))
    let client = try Client(source.address)
    try source.turn("accepted") { source.history.contains { $0.kind == .accepted } }
    var socket = source.history[0].socket
    let bytes = pattern(1 << 20, seed: 1)
    var (written, received) = (0, [UInt8]())
    while written < bytes.count {
      written += client.write(bytes[written...].prefix(5000))
      let isDetachable = source.loop.canDetach(socket)
      #expect(!isDetachable)
      if written % 3 == 0 { source.turn(deadline: 0) }
      source.loop.pause(socket)
      while !source.loop.canDetach(socket) { source.turn(deadline: 0) }
      received += source.received.removeValue(forKey: socket) ?? []
      let adopted = target.loop.adopt(source.loop.detach(socket))
      socket = try #require(adopted)
      let remaining = source.loop.socketCount
      #expect(remaining == 0)
      swap(&source, &target)
    }
    client.shutdownWrite()
    try source.turn("ended") { source.count(.ended, socket) == 1 }
    let isComplete = received + (source.received[socket] ?? []) == bytes
    #expect(isComplete)
  }
}
