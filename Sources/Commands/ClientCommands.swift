import ArgumentParser

/// The subcommands that are clients of a cluster.
package enum ClientCommands {
  /// All of them, in the order of `kvd --help`.
  ///
  /// - Parameters:
  ///   - health: `kvd health`, which belongs to the server because it reads a node's settings.
  ///   - dataCommands: those that need the engine to read a node's files.
  package static func all(health: any ParsableCommand.Type, dataCommands: [any ParsableCommand.Type] = [])
    -> [any ParsableCommand.Type]
  {
    let first: [any ParsableCommand.Type] = [
      DemoCommand.self, Get.self, Set.self, Increment.self, Delete.self, Keys.self, Maps.self, MapCommand.self,
      Watch.self, Logs.self, LogCommands.self, ExportCommand.self, ImportCommand.self,
    ]
    let last: [any ParsableCommand.Type] = [
      RestoreCommand.self, List.self, TopCommand.self, health, LogLevelCommand.self, Recover.self, Bench.self,
    ]
    return first + dataCommands + last
  }
}
