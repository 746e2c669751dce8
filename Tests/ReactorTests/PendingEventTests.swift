import Testing

@testable import Reactor

@Suite struct PendingEventTests {
  @Test("a loop reports pending events only if its next turn has some", arguments: backends)
  func pending(backend: Backend) throws {
    let server = try Server(backend)
    let client = try Client(server.address)
    try server.turn("accepted") { server.count(.accepted) == 1 }
    server.turn(deadline: 0)
    let whileIdle = server.loop.hasPendingEvents
    #expect(!whileIdle)
    #expect(client.write([1][...]) == 1)
    let end = Clock.monotonic() + patience
    while backend != .epoll, !server.loop.hasPendingEvents, Clock.monotonic() < end {}
    let afterInput = server.loop.hasPendingEvents
    #expect(afterInput == (backend != .epoll))
    try server.turn("received") { server.count(.received) == 1 }
    let afterTurn = server.loop.hasPendingEvents
    #expect(!afterTurn)
  }
}
