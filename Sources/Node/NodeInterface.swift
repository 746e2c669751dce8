import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// The options that concern a node's lifecycle. Durations are nanoseconds.
package struct NodeSettings: Sendable {
  /// `limits.leaveDelay`, in milliseconds.
  package var leaveDelay = 0
  /// How long a node that leaves waits for the others at most; nil for no limit.
  package var leaveTimeout: UInt64?
  package var exitWhenIsolated: UInt64?
  /// `limits.readyCopies`.
  package var readyCopies = Limits().readyCopies
  /// `--snapshot-every`, in milliseconds; nil for `off`.
  package var snapshotInterval: UInt64? = 300_000
  /// How long a disk job may make no progress before the cluster continues without this disk.
  package var diskTimeout: UInt64 = 10_000_000_000
  package var bug: StorageBug?

  package init() {}
}

/// What the cores tell their node.
package enum CoreReport: Sendable {
  /// A write waits for the cluster to record that it has data.
  case firstWrite
  /// A client or an operator asks for a change of the topology.
  case command(TopologyCommand)
  /// The current requests of all partitions.
  case partitionRequests([PartitionRequest])
  case faults(LocalFaults)
  /// The memory that the data of all cores takes.
  case storedBytes(Int)
  /// What would be lost if the node, which is leaving, ended now.
  case departure(Departure)
}

/// A line for the log.
package struct LogLine: Sendable {
  /// Its severity.
  package let level: LogLevel
  /// The text for people.
  package let message: String
  /// The field `type`, by which programs select lines.
  package let type: String
  /// Further fields, by name.
  package var fields: [(String, String)] = []
}

/// What a node's driver has to do.
package struct NodeOutput: Sendable {
  /// A new view for the cores, and whether they must be woken for it.
  package var view: ClusterView?
  package var isViewUrgent = false
  /// Until when the cores may act as owners. It must reach them after the view: no core may combine a longer lease with
  /// an older view of what it owns.
  package var leaseEnd: UInt64?
  /// For the `DiskWorker`, in this order.
  package var disk: [DiskCommand] = []
  package var lines: [LogLine] = []

  mutating func log(_ level: LogLevel, _ message: String, type: String, _ fields: [(String, String)] = []) {
    lines.append(LogLine(level: level, message: message, type: type, fields: fields))
  }
}
