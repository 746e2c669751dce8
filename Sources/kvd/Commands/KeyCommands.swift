import ArgumentParser
import Reactor

/// `kvd get`: prints a value.
struct Get: ParsableCommand {
  static let configuration = CommandConfiguration(abstract: "Print the value of a key, or of any URL of a node.")
  @Argument(help: "A key, or http://host:port/key.") var key: String
  @OptionGroup var token: TokenFlags

  func run() throws { try Target(key).run("GET", prints: true) }
}

/// `kvd set`: stores a value from the command line or standard input.
struct Set: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Store a value, from the command line or standard input.", aliases: ["put"])
  @Argument(help: "A key, or http://host:port/key.") var key: String
  @OptionGroup var token: TokenFlags
  @Argument(help: "The value; standard input if left out.") var value: String?

  func run() throws {
    let target = try Target(key)
    let body: [UInt8]
    do {
      body = try value.map { Array($0.utf8) } ?? StandardInput.readAll()
    } catch {
      writeError("kvd: \(error)\n")
      throw ExitCode.failure
    }
    try target.run("PUT", body: body, prints: false)
  }
}

/// `kvd del`: removes a key.
struct Delete: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "del", abstract: "Remove a key.", aliases: ["delete", "rm"])
  @Argument(help: "A key, or http://host:port/key.") var key: String
  @OptionGroup var token: TokenFlags

  func run() throws { try Target(key).run("DELETE", prints: false) }
}
