import Basics
import ServerWire
import Topology
import Wire

/// Serves the HTTP API beyond keys, mostly by starting tasks. Each core has its own instance, which the module
/// `Endpoints` provides.
package protocol EndpointService: AnyObject {
  /// The resources with fixed paths.
  var table: EndpointTable { get }

  /// Serves `GET /v1/maps/{map}`.
  func listMap(_ name: UnsafeRawBufferPointer, _ request: Endpoint.Request, _ core: inout Core) throws(Problem)
  /// Serves `DELETE /v1/maps/{map}`.
  func deleteKeys(_ name: UnsafeRawBufferPointer, _ request: Endpoint.Request, _ core: inout Core) throws(Problem)
  /// Serves `PUT` and `PATCH /v1/maps/{map}`.
  func configureMap(_ name: UnsafeRawBufferPointer, sync: SyncMode, _ request: Endpoint.Request, _ core: inout Core)
    throws(Problem)
  /// Serves a frame's operation that involves all cores. Returns the result, or nil if that goes to `target` later.
  func startTask(
    _ operation: UnsafePointer<Operation>, _ core: inout Core, _ target: (inout Core) -> ReplyTarget
  ) -> OperationResult?
  /// Serves a read of a log, or of the message at `position`.
  func readLog(_ request: LogRequest, position: UInt64?, _ core: inout Core) throws(Problem)
  /// Submits a write to a log that may need several attempts.
  func writeLog(_ operation: Operation, _ entry: BatchEntry, _ core: inout Core)
  /// Serves a waiting write, an operation on a group, or a GET whose response needs further header fields.
  func serve(_ operation: Operation, _ request: Endpoint.Request, _ core: inout Core) throws(Problem)
  /// Completes a pending operation when there is a job for it.
  func addWorker(_ token: WaitToken, wantsJSON: Bool, for topic: JobTopic, _ core: inout Core)

  /// When it wants a turn (monotonic nanoseconds). It may only become busy through a registered task.
  var deadline: UInt64 { get }
  /// Continues watchers; once per turn while it is busy.
  func serveWatchers(_ core: inout Core)
  /// Hands jobs to waiting workers; once per turn while it is busy.
  func serveWorkers(_ core: inout Core)

  /// Adds the memory of watchers and other streams.
  func addMemory(to usage: inout MemoryUsage)

  /// Notifies it of a new view.
  func viewChanged(from old: ClusterView?, to new: ClusterView, now: UInt64)
  /// Records a core's stalled copies. Returns whether they differ from its previous report.
  func noteStalls(_ counts: StallCounts) -> Bool
  /// Logs the node's warnings; called periodically on core 0.
  func logWarnings(_ core: inout Core)
  /// Whether `/livez` would fail on this core.
  func needsRestart(_ core: borrowing Core) -> Bool

  /// Describes a violated invariant; nil if there is none.
  func checkInvariants(_ core: borrowing Core) -> String?
}
