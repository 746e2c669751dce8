import ServerWire
import Topology

/// The run that a directory has promised to serve. It saves nothing for another run without a higher generation.
package struct RunPromise: Equatable, Sendable {
  /// See `DataHistory.Run`.
  package let generation: UInt32
  let id: UInt32

  /// Whether the promise rules out a cluster's current run ★ (Disks.tla).
  package func rejects(_ topology: Topology) -> Bool {
    generation >= topology.generation && self != RunPromise(topology)
  }

  /// Whether some data has passed through the promised run.
  package func isPart(of history: DataHistory) -> Bool {
    history.contains(SnapshotRank(generation: generation, time: 0), run: id) == true
  }
}

extension RunPromise {
  /// The promise of a cluster's current run.
  package init(_ topology: Topology) {
    let run: DataHistory.Run = topology.history.runs[0]
    self.init(generation: run.generation, id: run.id)
  }
}
