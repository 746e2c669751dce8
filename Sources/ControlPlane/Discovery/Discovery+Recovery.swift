import ServerWire
import Topology

extension Discovery {
  /// Whether `kvd recover` has ended the waits for `--expect` and `--join`.
  ///
  /// A node that has only heard of the command also needs saved data among the present nodes. Otherwise it would found
  /// an empty cluster if the recovered node crashed.
  var ignoresMissingNodes: Bool { wasRecovered || snapshots.isForced && snapshots.best > .none }
}
