import ArgumentParser
import Engine

/// The subcommands that read a node's settings.
package enum ServerCommands {
  /// `kvd serve`.
  package static var serve: any ParsableCommand.Type { Serve.self }
  /// `kvd health`, which finds the local node from its settings.
  package static var health: any ParsableCommand.Type { Health.self }

  /// Runs any parsed command. `kvd serve` gets its endpoints from the caller, so that this module and `Endpoints`
  /// compile in parallel.
  package static func run(
    _ command: inout any ParsableCommand, makeEndpoints: @escaping @Sendable () -> any EndpointService
  ) throws {
    guard let serve = command as? Serve else { return try command.run() }
    try serve.run(makeEndpoints: makeEndpoints)
  }
}
