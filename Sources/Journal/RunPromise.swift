import ServerWire
import Topology
import Wire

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
  static var fileName: String { "promise" }

  /// The generation, the id, and a checksum of both.
  var bytes: [UInt8] {
    var writer: BeaconWriter = BeaconWriter()
    writer.u32(generation)
    writer.u32(id)
    writer.u64(writer.bytes.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) })
    return writer.bytes
  }

  /// Nil if the bytes are damaged.
  init?(decoding bytes: [UInt8]) {
    let promise: RunPromise? = try? decode(Array(bytes.prefix(8))) { (reader) throws(BeaconError) in
      RunPromise(generation: try reader.u32(), id: try reader.u32())
    }
    guard let promise, promise.bytes == bytes else { return nil }
    self = promise
  }

  /// The promise of a cluster's current run.
  package init(_ topology: Topology) {
    let run: DataHistory.Run = topology.history.runs[0]
    self.init(generation: run.generation, id: run.id)
  }
}
