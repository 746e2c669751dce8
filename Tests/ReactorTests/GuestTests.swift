import Glibc
import Testing

@testable import Reactor

@Suite struct GuestTests {
  /// Lends a server to another thread for a few turns. Its own thread waits meanwhile.
  private struct Visit: @unchecked Sendable {
    let guest: Server
    let turns: Int

    func run() throws {
      guest.loop.suspend()
      try guest.turn("detached") { guest.loop.isDetached }
      try Thread.start(name: "host") {
        guard var host = try? Loop(guest.loop.options, waker: try Waker()) else { return }
        func turn() {
          host.wait(deadline: 0)
          _ = host.takeEvents()
          let isListed = host.guestsWithEvents.contains(200)
          #expect(isListed == guest.loop.hasEvents)
          if guest.loop.hasEvents { guest.handle(guest.loop.takeEvents()) }
        }
        host.admit(&guest.loop, as: 200)
        for _ in 0..<turns { turn() }
        guest.loop.suspend()
        while !guest.loop.isDetached { turn() }
        host.release(&guest.loop)
      }.join()
      guest.loop.resume()
    }
  }

  @Test("no byte is lost or repeated when a loop moves in the middle of transfers", arguments: backends)
  func transfers(backend: Backend) throws {
    let server = try Server(backend)
    server.echo()
    let client = try Client(server.address, receiveBuffer: 64 << 10)
    let bytes = pattern(6 << 20, seed: 1)
    var (written, dice) = (0, Dice(seed: 1))
    let end = Clock.monotonic() + 3 * patience
    while client.received.count < bytes.count, !client.isOver, Clock.monotonic() < end {
      written += client.write(bytes[written...])
      try Visit(guest: server, turns: .random(in: 0...3, using: &dice)).run()
      // Reading late fills the socket, so that sends wait and are cancelled.
      if written == bytes.count { while client.read() > 0 {} }
    }
    let isEchoed = client.received == bytes
    #expect(isEchoed)
  }

  @Test("a connection attempt survives moves", arguments: backends)
  func connecting(backend: Backend) throws {
    // The first client fills the accept queue, so the next handshake waits for a retransmission.
    let listener = try Listener.listen(on: try SocketAddress.parse("127.0.0.1:0"), backlog: 0)
    let first = try Client(listener.address)
    let server = try Server(backend)
    let socket = try server.loop.connect(listener.address)
    try Visit(guest: server, turns: 2).run()
    server.loop.add(listener, tag: 1)
    try server.turn("connected") { server.count(.connected, socket) + server.count(.failed, socket) > 0 }
    #expect(server.count(.failed, socket) == 0)
    first.close()
  }

  @Test("a guest's waker ends the host's wait", arguments: backends)
  func waking(backend: Backend) throws {
    let (host, guest) = (try Server(backend), try Server(backend))
    guest.loop.suspend()
    try guest.turn("detached") { guest.loop.isDetached }
    guest.loop.waker.wake()
    host.loop.admit(&guest.loop, as: 1)
    try host.turn("woken") { guest.loop.hasEvents }
    guest.handle(guest.loop.takeEvents())
    #expect(guest.count(.woken) == 1 && host.count(.woken) == 0)
    guest.loop.suspend()
    try host.turn("detached") { guest.loop.isDetached }
    host.loop.release(&guest.loop)
    guest.loop.resume()
  }

  @Test("a guest that has been idle is served again", arguments: backends)
  func idle(backend: Backend) throws {
    let (host, guest) = (try Server(backend), try Server(backend))
    guest.echo()
    guest.loop.suspend()
    try guest.turn("detached") { guest.loop.isDetached }
    host.loop.admit(&guest.loop, as: 255)
    func serve() { if host.loop.guestsWithEvents.contains(255) { guest.handle(guest.loop.takeEvents()) } }
    let client = try Client(guest.address)
    for count in 1...3 {
      for _ in 0..<5 {
        host.turn(deadline: 0)
        serve()
      }
      _ = client.write([7][...])
      let end = Clock.monotonic() + patience
      while client.received.count < count, Clock.monotonic() < end {
        host.turn(deadline: 0)
        serve()
        _ = client.read()
      }
      #expect(client.received.count == count)
    }
    guest.loop.suspend()
    while !guest.loop.isDetached {
      host.turn(deadline: 0)
      serve()
    }
    host.loop.release(&guest.loop)
    guest.loop.resume()
  }
}
