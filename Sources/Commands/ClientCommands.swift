import ArgumentParser

/// The subcommands that are clients of a cluster.
package enum ClientCommands {
  /// All of them, in the order of `kvd --help`.
  ///
  /// - Parameter health: `kvd health`, which belongs to the server because it reads a node's settings.
  package static func all(health: any ParsableCommand.Type) -> [any ParsableCommand.Type] {
    [
      DemoCommand.self, Get.self, Set.self, Increment.self, Delete.self, Keys.self, Maps.self, MapCommand.self,
      Watch.self, Logs.self, LogCommands.self, ExportCommand.self, ImportCommand.self, SnapshotCommand.self,
      RestoreCommand.self, List.self, TopCommand.self, health, LogLevelCommand.self, Recover.self, Bench.self,
    ]
  }
}
