import ArgumentParser
import CommandSupport

/// Detects mistakes in a command line for which the parser's own message would be misleading.
package struct UsageCheck {
  /// All words that begin a command line.
  private let names: [String]

  package init(subcommands: [any ParsableCommand.Type]) {
    names = subcommands.flatMap { [$0._commandName] + $0.configuration.aliases } + ["help"]
  }

  /// Returns the error message, or nil if the arguments should go to the parser.
  package func mistake(in arguments: [String]) -> String? {
    // The default subcommand would call it an unexpected argument.
    if let word = arguments.first, !word.hasPrefix("-"), !names.contains(word) {
      return "Unknown command \"\(word)\". \(suggestion(for: word))"
    }
    return adviceOnOrder(of: arguments)
  }

  /// Explains two mistakes that the parser would only report as unknown options.
  private func adviceOnOrder(of arguments: [String]) -> String? {
    guard let first = arguments.first else { return nil }
    if first.hasPrefix("--node"), let command = arguments.first(where: names.contains) {
      return "Options follow the command: kvd \(command) --node ADDRESS"
    }
    guard first == "set" || first == "put" else { return nil }
    let words = arguments.prefix { $0 != "--" }
    let negative = zip(words, words.dropFirst()).first { !$0.hasPrefix("--") && $1.hasPrefix("-") && Double($1) != nil }
    return negative.map { "Put -- before a value that starts with a dash: kvd \(first) KEY -- \($0.1)" }
  }

  private func suggestion(for word: String) -> String {
    let nearest = names.map { (name: $0, distance: editDistance($0, word)) }.min { $0.distance < $1.distance }
    if let nearest, nearest.distance <= word.utf8.count / 2 { return "Did you mean `kvd \(nearest.name)`?" }
    return "`kvd` alone starts a node, and `kvd --help` lists the commands."
  }
}
