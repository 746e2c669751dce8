import ArgumentParser
import Glibc
import KVClientCore
import Reactor
import ServerWire
import Wire

/// A command that reports its errors on standard error and exits with 1.
package protocol ClientCommand: ParsableCommand {
  /// Whether output is JSON. Errors that a node reports are then printed as the node sent them.
  var json: Bool { get }

  func execute() throws
}

extension ClientCommand {
  /// Output is text by default.
  package var json: Bool { false }

  /// Executes the command, and reports its error.
  package func run() throws {
    reserveClosedStreams()
    do {
      try execute()
    } catch let error where !(error is ExitCode || error is ValidationError) {
      report(error)
      throw ExitCode.failure
    }
  }

  /// Prints an error on standard error.
  package func report(_ error: any Error) {
    if json, let problem = (error as? ClientFailure)?.problem {
      writeError(problem + "\n")
    } else if (error as? ReactorError)?.errno == ECONNREFUSED {
      printNotice("\(error). Start a node, or select one with --node or KVD_NODE.")
    } else {
      printNotice("\(error)")
    }
  }
}

/// Prints a line on standard error. The text may quote data, so control characters are escaped.
package func printNotice(_ text: String) { writeError("kvd: \(escapingControlCharacters(text))\n") }

extension HTTPResponse {
  /// The error that this response reports.
  ///
  /// - Parameter message: replaces the node's explanation.
  package func failure(from address: String, message: String? = nil) -> ClientFailure {
    let detail = body.withUnsafeBytes { JSONValue.string("detail", in: $0) }
    // Any other body, such as a proxy's HTML page, is not worth printing.
    var text = message ?? detail ?? "\(address) responded with HTTP status \(status)."
    if status == 401 { text += " Set KVD_TOKEN or use --token-file." }
    let problem = detail == nil ? nil : String(decoding: body.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    return ClientFailure(description: text, isRefused: status == 401, problem: problem)
  }

  /// Passes the body to `read` if the request succeeded and the body is JSON.
  package func readJSON<Value>(from address: String, _ read: (JSONValue) throws -> Value) throws -> Value {
    guard status < 300 else { throw failure(from: address) }
    return try body.withUnsafeBytes { bytes in
      guard let document = try? JSONValue(validating: bytes) else {
        throw ClientFailure(description: "the response from \(address) is not JSON. Is it a kvd node?")
      }
      return try read(document)
    }
  }
}
