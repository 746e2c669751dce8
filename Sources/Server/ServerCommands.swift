import ArgumentParser

/// The subcommands that read a node's settings.
package enum ServerCommands {
  /// `kvd serve`.
  package static var serve: any ParsableCommand.Type { Serve.self }
  /// `kvd health`, which finds the local node from its settings.
  package static var health: any ParsableCommand.Type { Health.self }
}
