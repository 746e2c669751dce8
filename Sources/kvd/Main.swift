import ArgumentParser
import CommandSupport
import Commands
import DataTools
import Endpoints
import Reactor
import Server

/// The one binary: `kvd` is `kvd serve`; the other subcommands are small clients.
@main struct Kvd: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "kvd",
    abstract: "A self-clustering, in-memory key-value server that speaks HTTP.",
    version: productVersion,
    subcommands: [ServerCommands.serve]
      + ClientCommands.all(health: ServerCommands.health, dataCommands: DataCommands.all),
    defaultSubcommand: ServerCommands.serve)

  static func main() {
    SignalSource.ignoreFileSizeLimit()
    let arguments = Array(ProgramArguments.all.dropFirst())
    if let index = ProgramArguments.firstInvalid {
      let advice = "Convert it with iconv, or pass a binary value on standard input."
      exit(withError: ValidationError("Argument \(index) is not valid UTF-8. \(advice)"))
    }
    if let message = UsageCheck(subcommands: configuration.subcommands).mistake(in: arguments) {
      exit(withError: ValidationError(message))
    }
    do {
      var command = try parseAsRoot(arguments)
      try ServerCommands.run(&command, makeEndpoints: makeEndpointService)
    } catch let request where exitCode(for: request).isSuccess {
      printHelp(fullMessage(for: request))
    } catch {
      exit(withError: error)
    }
  }

  /// Prints help, the version or a completion script. ArgumentParser itself would ignore a failed write.
  private static func printHelp(_ text: String) {
    do {
      if !text.isEmpty { try StandardOutput.write(text + "\n") }
    } catch {
      printNotice("\(error)")
      exit(withError: ExitCode.failure)
    }
  }
}
