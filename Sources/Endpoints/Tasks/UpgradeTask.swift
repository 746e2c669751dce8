import Basics
import Engine
import ServerWire
import Wire

/// `GET /v1/frames`: switches a connection to the binary protocol (RFC 9110, section 7.8), for clients behind an HTTP
/// proxy. The switch happens in a later step, when the HTTP parser has left the connection.
final class UpgradeTask: RequestTask {
  var id: UInt32 = 0
  private let connection: ConnectionID

  init(_ request: Endpoint.Request) throws(Problem) {
    let head: RequestHead = request.head.pointee
    guard head.method == .get, head.http11, head.keepAlive, head.contentLength <= 0, !head.chunked,
      head.lines("upgrade", in: request.bytes).contains(where: { $0.equals("kvd") })
    else {
      throw Problem(
        .invalid,
        "/v1/frames requires HTTP/1.1 and the header Upgrade: kvd. Configure proxies to pass it on, as for WebSocket.")
    }
    guard request.entry.connection.pointee.output.gaps == 0 else {
      throw Problem(.invalid, "Read all earlier responses before upgrading the connection.")
    }
    guard !request.entry.connection.pointee.isLast else { throw .goingDown }
    connection = request.entry.connection.pointee.id
  }

  func start(_ context: inout some TaskHost) {
    context.setHeld(true, connection)
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) {
    context.tasks.remove(id)
    defer { context.setHeld(false, connection) }
    guard let client: UnsafeMutablePointer<Connection> = context.connections.find(connection),
      client.pointee.state == .open, !client.pointee.isLast
    else { return }
    let response: StaticString = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: kvd\r\n\r\n"
    let text: UnsafeRawBufferPointer = UnsafeRawBufferPointer(
      start: response.utf8Start, count: response.utf8CodeUnitCount)
    context.connections.write(text.bytes, to: client)
    client.pointee.acceptFrames(isOnHTTPPort: true)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("an upgrade submits no operations")
  }
}
