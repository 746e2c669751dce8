import ArgumentParser
import Glibc
import KVClientCore
import Reactor

/// Where a small client sends its request: `http://host:port/key`, or a key at KVD_HTTP or 127.0.0.1:3000.
struct Target {
  let address: String
  let path: String
  /// What a key looks like that was meant as a URL; nil for all others.
  private(set) var likelyURL: String?

  init(_ text: String) throws {
    if let rest = Target.withoutScheme(text) {
      let slash = rest.firstIndex(of: "/") ?? rest.endIndex
      let authority = String(rest[..<slash])
      address = authority.contains(":") ? authority : authority + ":80"
      path = slash == rest.endIndex ? "/" : Target.encode(rest[slash...].utf8) { $0 > 32 && $0 < 127 }
    } else if text.contains("://") {
      throw ValidationError("Only http:// is spoken here, not \"\(text)\".")
    } else {
      address = Target.home
      path = "/" + Target.encode(text)
      if let slash = text.firstIndex(of: "/"), let colon = text[..<slash].lastIndex(of: ":"), colon > text.startIndex,
        UInt16(text[text.index(after: colon)..<slash]) != nil
      {
        likelyURL = "http://" + text
      }
    }
  }

  /// What follows `http://`, in letters of any case; nil if the text doesn't begin with it.
  static func withoutScheme(_ text: String) -> Substring? {
    text.prefix(7).lowercased() == "http://" ? text.dropFirst(7) : nil
  }

  /// The node on this machine.
  static var home: String {
    let set = getenv("KVD_HTTP").map { String(cString: $0) } ?? ""
    let home = set.isEmpty ? "127.0.0.1:3000" : address(set)
    return home.hasPrefix("0.0.0.0:") ? "127.0.0.1:" + home.dropFirst(8) : home
  }

  /// A node's address without what a URL has beside: `http://n1:3000/` is `n1:3000`.
  static func address(_ text: String) -> String {
    guard let rest = withoutScheme(text) else { return text }
    let authority = String(rest.prefix { $0 != "/" })
    return authority.contains(":") ? authority : authority + ":80"
  }

  /// Percent-encodes what a path can't hold, or a word of a query; slashes stay.
  static func encode(_ key: String, inQuery: Bool = false) -> String {
    let letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
    let plain = Swift.Set((letters + "0123456789-._~/:@!$'()*," + (inQuery ? "" : "&+;=")).utf8)
    return encode(key.utf8) { plain.contains($0) }
  }

  /// Percent-encodes all bytes but the plain ones.
  static func encode(_ bytes: some Sequence<UInt8>, isPlain: (UInt8) -> Bool) -> String {
    let digits = Array("0123456789ABCDEF".utf8)
    var encoded: [UInt8] = []
    for byte in bytes {
      if isPlain(byte) {
        encoded.append(byte)
      } else {
        encoded += [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
      }
    }
    return String(decoding: encoded, as: UTF8.self)
  }

  /// Sends one request over a connection of its own, and reads the response to its end.
  ///
  /// - Parameters:
  ///   - patience: seconds that each step may take; 0 for as long as it takes.
  ///   - receive: gets the body of a 200 in pieces as they come, which is then not kept.
  /// - Throws: `ReactorError` or `ClientFailure`, also where the answer breaks off, and what `receive` throws.
  func request(
    _ method: String, body: [UInt8] = [], fields: [String] = [], patience: Int = 0, sendsToken: Bool = true,
    receive: (([UInt8]) throws -> Void)? = nil
  ) throws -> HTTPResponse {
    var request = HTTPRequest(method, path, host: address, token: sendsToken ? try ClientToken.current() : [])
    request.fields += fields + ["Connection: close"]
    let connection = try BlockingSocket(connectingTo: SocketAddress.parse(address), patience: patience)
    do {
      let hasBody = ["PUT", "POST"].contains(method)
      // A long body is not worth a copy.
      let isLong = hasBody && body.count > 64 << 10
      try connection.write(isLong ? request.head(bodyCount: body.count) : request.bytes(body: hasBody ? body : nil))
      if isLong { try connection.write(body) }
    } catch {
      // A node that refuses a value says why before it has all of it, and takes no more.
      if let refusal = try? response(from: connection, receive) { return refusal }
      throw error
    }
    return try response(from: connection, receive)
  }

  private func response(
    from connection: borrowing BlockingSocket, _ receive: (([UInt8]) throws -> Void)?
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
    case .noHead: ClientFailure(description: "\(address) did not answer in HTTP.")
    case .malformed(let what): ClientFailure(description: "\(address) did not answer in HTTP. It sent \(what).")
    case .truncated(let received, let length?):
      ClientFailure(description: "the answer of \(address) broke off after \(received) of \(length) bytes.")
    case .truncated: ClientFailure(description: "the answer of \(address) broke off. Try again, or ask another node.")
    }
  }

  /// Sends one request and prints the body; exits with 1 unless the answer is a success and was written.
  func run(_ method: String, body: [UInt8] = [], prints: Bool) throws {
    do {
      let answer = try request(method, body: body)
      if answer.status < 300 {
        if prints { try StandardOutput.show(answer.body, isLast: true) }
        return
      }
      answer.body.withUnsafeBytes { _ = Glibc.write(2, $0.baseAddress, $0.count) }
      if answer.status == 404, let likelyURL {
        writeError("kvd: that was a key of the node at \(address); for a URL, write \(likelyURL)\n")
      }
    } catch {
      writeError("kvd: \(error)\n")
    }
    throw ExitCode.failure
  }
}

/// Why a small client failed, in a sentence.
struct ClientFailure: Error, CustomStringConvertible {
  let description: String
  /// The node is there, and doesn't know the token.
  var isRefused = false
}
