import ArgumentParser
import Glibc
import Reactor

/// Where the small clients find the token that they send: not on the command line, which everybody on the machine sees.
struct TokenFlags: ParsableArguments {
  @Option(
    name: .customLong("token-file"),
    help: ArgumentHelp("File that contains the access token. (default: KVD_TOKEN or KVD_TOKEN_FILE)", valueName: "file")
  )
  var tokenFile: String?

  func validate() throws {
    guard let tokenFile else { return }
    // Told in the way that is also there without the option.
    setenv(ClientToken.fileVariable, tokenFile, 1)
    unsetenv(ClientToken.variable)
  }
}

/// The token that the small clients send.
package enum ClientToken {
  /// The environment variable that holds the token.
  package static let variable = "KVD_TOKEN"
  package static let fileVariable = "KVD_TOKEN_FILE"

  /// The token; empty if there is none.
  package static func current() throws(ClientFailure) -> [UInt8] {
    if let text = getenv(variable).map({ String(cString: $0) }), !text.isEmpty { return try checked(Array(text.utf8)) }
    guard let path = getenv(fileVariable).map({ String(cString: $0) }), !path.isEmpty else { return [] }
    guard let bytes = readFile(path, limit: TokenFile.maximumCount + 1) else {
      throw ClientFailure(description: "cannot read the token file \"\(path)\".")
    }
    do { return try checked(TokenFile.best(bytes)) } catch let error as SettingError {
      throw ClientFailure(description: "invalid token file \"\(path)\": \(error.sentence).")
    } catch let failure as ClientFailure {
      throw failure
    } catch { return [] }
  }

  /// A token without the line end that came with it; no other character may get into a header.
  private static func checked(_ token: [UInt8]) throws(ClientFailure) -> [UInt8] {
    let token = [UInt8](token.split { $0 == 32 || (9...13).contains($0) }.joined(separator: [32]))
    guard !token.isEmpty, token.count <= 256, token.allSatisfy(TokenFile.isOfToken) else {
      throw ClientFailure(description: "invalid token: expected up to 256 letters, digits and -._~+/= characters.")
    }
    return token
  }
}
