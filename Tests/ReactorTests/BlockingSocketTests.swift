import Glibc
import Testing

@testable import Reactor

@Suite struct BlockingSocketTests {
  @Test func disablesNaglesAlgorithm() throws {
    let listener = try Listener.listen(on: SocketAddress.parse("127.0.0.1:0"))
    let socket = try BlockingSocket(connectingTo: listener.address)
    var (isOn, size) = (Int32(0), socklen_t(MemoryLayout<Int32>.size))
    getsockopt(socket.descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &isOn, &size)
    #expect(isOn != 0)
  }
}
