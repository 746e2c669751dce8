import Basics
import Engine
import ServerWire
import Topology

extension Endpoint {
  /// Every resource of the API beside keys and maps.
  static let table = EndpointTable([
    .status, .live, .ready, .health, .metrics, .batch, .cluster, .ring, .lost, .recover, .watch, .session,
    .snapshot, .maps, .logs, .usage, .logLevel, .top, .frames,
  ])
}

// Those that tasks serve.
extension Endpoint {
  fileprivate static let metrics = Endpoint(path: "metrics", route: .metrics) { (core, request) throws(Problem) in
    MetricsTask(request.entry, .metrics).start(&core)
  }

  fileprivate static let lost = Endpoint(path: "v1/lost", route: .status, role: .read) {
    (core, request) throws(Problem) in
    try LostWritesTask(request, &core).start(&core)
  }

  fileprivate static let maps = Endpoint(path: "v1/maps", route: .status, concernsKeys: true) {
    (core, request) throws(Problem) in
    try core.admitLongRequest()
    try CatalogTask(.maps, request, &core).start(&core)
  }

  fileprivate static let logs = Endpoint(path: "v1/logs", route: .status, concernsKeys: true) {
    (core, request) throws(Problem) in
    try core.admitLongRequest()
    try CatalogTask(.logs, request, &core).start(&core)
  }

  fileprivate static let usage = Endpoint(path: "v1/usage", route: .status) { (core, request) throws(Problem) in
    try UsageTask(request, &core).start(&core)
  }

  fileprivate static let top = Endpoint(path: "v1/top", route: .status) { (core, request) throws(Problem) in
    try TopTask(request, &core).start(&core)
  }

  fileprivate static let logLevel = Endpoint(path: "v1/log-level", route: .status, takesBoth: true) {
    (core, request) throws(Problem) in
    try LogLevelTask(request, &core).start(&core)
  }

  /// HELLO carries the token.
  fileprivate static let frames: Endpoint = Endpoint(path: "v1/frames", route: .other, isOpen: true) {
    (core, request) throws(Problem) in
    try UpgradeTask(request).start(&core)
  }

  fileprivate static let batch = Endpoint(
    path: "v1/batch", route: .batch, takesPost: true, concernsKeys: true, bodyLimit: { $0.batchBody },
    serve: { (core, request) throws(Problem) in
      let batch = try BatchRequest(request, &core)
      BatchTask(request.entry, batch, bodyBytes: request.body.count).start(&core)
    })

  fileprivate static let watch = Endpoint(
    path: "v1/watch", route: .list, concernsKeys: true, isEventStream: true,
    serve: { (core, request) throws(Problem) in
      try core.admitLongRequest()
      try WatchTask(request, &core).start(&core)
    })

  static let snapshot = Endpoint(
    path: "v1/snapshot", route: .list, takesBoth: true, concernsKeys: true, servesWhileClosing: true,
    bodyLimit: { (1 << 20) + $0.editedValue }, advice: " Use kvd restore for larger snapshots.",
    serve: { (core, request) throws(Problem) in
      guard core.cluster.permits(.snapshots) else { throw .needs(.snapshots) }
      if request.head.pointee.method == .post {
        let task = try RestoreTask(request, &core)
        if !core.cluster.isRestoring { task.sampleRecords(&core.shard) }
        return task.start(&core)
      }
      try core.connections.access.checkAllMaps(request.entry.connection, .read)
      try SnapshotTask(request, &core).start(&core)
    })
}
