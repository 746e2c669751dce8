import Basics
import ServerWire
import Topology
import Wire

/// How much is in a queue or table of the control plane, and how much may be.
package struct QueueLevel: Equatable, Sendable {
  /// Which.
  package let name: String
  /// What is in it now, and at most.
  package let count: Int
  package let bound: Int

  init(_ name: String, _ count: Int, _ bound: Int) {
    self.name = name
    self.count = count
    self.bound = bound
  }
}
