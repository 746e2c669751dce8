import ArgumentParser
import Glibc
import KVClientCore
import Reactor
import ServerWire

/// The URL of an HTTP request.
package struct Target {
  /// `host:port`.
  package let address: String
  let path: String
  let usesTLS: Bool

  package init(_ text: String) throws {
    usesTLS = text.prefix(8).lowercased() == "https://"
    guard let rest = usesTLS ? text.dropFirst(8) : Target.withoutScheme(text) else {
      throw ValidationError("Unsupported URL \"\(text)\": expected http:// or https://.")
    }
    let slash = rest.firstIndex(of: "/") ?? rest.endIndex
    let authority = String(rest[..<slash])
    address = authority.contains(":") ? authority : authority + (usesTLS ? ":443" : ":80")
    path = slash == rest.endIndex ? "/" : URLText.encode(rest[slash...].utf8) { $0 > 32 && $0 < 127 }
  }

  /// What follows `http://`, in letters of any case; nil if the text doesn't begin with it.
  static func withoutScheme(_ text: String) -> Substring? {
    text.prefix(7).lowercased() == "http://" ? text.dropFirst(7) : nil
  }

  /// A node's address without what a URL has beside: `http://n1:3000/` is `n1:3000`.
  package static func address(_ text: String) -> String {
    guard let rest = withoutScheme(text) else { return text }
    let authority = String(rest.prefix { $0 != "/" })
    return authority.contains(":") ? authority : authority + ":80"
  }

  /// Sends one request over a connection of its own, and reads the response to its end.
  ///
  /// - Parameters:
  ///   - patience: seconds that each step may take; nil for those of `ClientTimeout`.
  ///   - receive: gets the body of a 200 in pieces as they come, which is then not kept.
  /// - Throws: `ReactorError` or `ClientFailure`, also where the answer breaks off, and what `receive` throws.
  package func request(
    _ method: String, body: [UInt8] = [], fields: [String] = [], patience: Int? = nil, sendsToken: Bool = true,
    receive: (([UInt8]) throws -> Void)? = nil
  ) throws -> HTTPResponse {
    var request = HTTPRequest(method, path, host: address, token: sendsToken ? try ClientToken.current() : [])
    request.fields += fields + ["Connection: close"]
    let timeout = try patience ?? ClientTimeout.seconds(path: path, bodyCount: body.count)
    do {
      let connection = try ClientTransport(address: address, usesTLS: usesTLS, timeout: timeout)
      return try send(request, body: ["PUT", "POST"].contains(method) ? body : nil, over: connection, receive)
    } catch let error as ReactorError where error.errno == ETIMEDOUT {
      let caveat = method == "GET" ? "" : " The request may still be applied."
      throw ReactorError(.system, "timed out after \(timeout) s waiting for \(address).\(caveat)", errno: ETIMEDOUT)
    }
  }

  private func send(
    _ request: HTTPRequest, body: [UInt8]?, over connection: ClientTransport, _ receive: (([UInt8]) throws -> Void)?
  ) throws -> HTTPResponse {
    do {
      // A long body is not worth a copy.
      if let body, body.count > 64 << 10 {
        try connection.write(request.head(bodyCount: body.count))
        try connection.write(body)
      } else {
        try connection.write(request.bytes(body: body))
      }
    } catch let error where (error as? ReactorError)?.errno != ETIMEDOUT {
      // A node that refuses a value says why before it has all of it, and takes no more.
      if let refusal = try? response(from: connection, receive) { return refusal }
      throw error
    }
    return try response(from: connection, receive)
  }

  private func response(
    from connection: ClientTransport, _ receive: (([UInt8]) throws -> Void)?
  ) throws -> HTTPResponse {
    var response = HTTPResponse()
    var bytes: [UInt8] = []
    while !response.isComplete {
      bytes.removeAll(keepingCapacity: true)
      let isOpen = try connection.readSome(into: &bytes)
      do { try isOpen ? response.receive(bytes) : response.receiveEnd() } catch { throw failure(error) }
      guard let receive, response.status == 200 else { continue }
      try receive(response.body)
      response.body.removeAll(keepingCapacity: true)
    }
    return response
  }

  private func failure(_ error: ResponseError) -> ClientFailure {
    switch error {
    case .noHead: ClientFailure(description: "\(address) did not send an HTTP response. Check the port.")
    case .malformed(let what): ClientFailure(description: "\(address) sent an invalid HTTP response: \(what).")
    case .truncated(let received, let length?):
      ClientFailure(description: "the response from \(address) was truncated after \(received) of \(length) bytes.")
    case .truncated:
      ClientFailure(description: "the response from \(address) was truncated. Retry, or use another node.")
    }
  }
}

/// An error of a command, with a message for the user.
package struct ClientFailure: Error, CustomStringConvertible {
  package let description: String
  /// Whether the node rejected the token.
  package var isRefused = false
  /// The node's error response (RFC 9457), if it sent one.
  var problem: String?

  package init(description: String, isRefused: Bool = false, problem: String? = nil) {
    self.description = description
    self.isRefused = isRefused
    self.problem = problem
  }
}
