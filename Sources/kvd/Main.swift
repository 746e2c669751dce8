import ArgumentParser
import Reactor

/// The one binary: `kvd` is `kvd serve`; the other subcommands are small clients.
@main struct Kvd: ParsableCommand {
  static let version = "0.4.0"

  static let configuration = CommandConfiguration(
    commandName: "kvd",
    abstract: "A self-clustering, in-memory key-value server that speaks HTTP.",
    version: version,
    subcommands: [
      Serve.self, DemoCommand.self, Get.self, Set.self, Increment.self, Delete.self, Keys.self, Maps.self,
      MapCommand.self, Watch.self, Logs.self, LogCommands.self, ExportCommand.self, ImportCommand.self,
      SnapshotCommand.self, RestoreCommand.self, List.self, Health.self, Recover.self, Bench.self,
    ],
    defaultSubcommand: Serve.self)

  static func main() {
    let arguments = Array(ProgramArguments.all.dropFirst())
    if let place = ProgramArguments.firstInvalid {
      let advice = "Convert it with iconv, or pass a binary value on standard input."
      exit(withError: ValidationError("Argument \(place) is not valid UTF-8. \(advice)"))
    }
    // The default subcommand would call it an unexpected argument.
    if let word = arguments.first, !word.hasPrefix("-"), !names.contains(word) {
      exit(withError: ValidationError("Unknown command \"\(word)\". \(suggestion(for: word))"))
    }
    if let advice = adviceOnOrder(of: arguments) { exit(withError: ValidationError(advice)) }
    main(arguments)
  }

  /// Explains two mistakes that the parser would only report as unknown options.
  private static func adviceOnOrder(of arguments: [String]) -> String? {
    guard let first = arguments.first else { return nil }
    if first.hasPrefix("--node"), let command = arguments.first(where: names.contains) {
      return "Options follow the command: kvd \(command) --node ADDRESS"
    }
    guard first == "set" || first == "put" else { return nil }
    let words = arguments.prefix { $0 != "--" }
    let negative = zip(words, words.dropFirst()).first { !$0.hasPrefix("--") && $1.hasPrefix("-") && Double($1) != nil }
    return negative.map { "Put -- before a value that starts with a dash: kvd \(first) KEY -- \($0.1)" }
  }

  /// All words that begin a command line.
  private static var names: [String] {
    configuration.subcommands.flatMap { [$0._commandName] + $0.configuration.aliases } + ["help"]
  }

  private static func suggestion(for word: String) -> String {
    let nearest = names.map { (name: $0, distance: editDistance($0, word)) }.min { $0.distance < $1.distance }
    if let nearest, nearest.distance <= word.utf8.count / 2 { return "Did you mean `kvd \(nearest.name)`?" }
    return "`kvd` alone starts a node, and `kvd --help` lists the commands."
  }
}
