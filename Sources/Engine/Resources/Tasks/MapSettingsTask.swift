import Wire

/// Changes a map's settings, for `PUT /v1/maps/{map}` or a restore. It finishes when all cores of this node have them,
/// so that a client that stays with the node finds them in force. Other nodes follow within a heartbeat.
final class MapSettingsTask: RequestTask {
  var id: UInt32 = 0
  /// Gets the result; set it before `start`.
  var replyTo = ReplyTarget.nobody
  /// When it stops waiting for the cluster (monotonic nanoseconds).
  let deadline: UInt64
  private let name: [UInt8]
  /// Until the cluster has confirmed them, with the version that they replace.
  private var entry: MapEntry
  private var missingCores = 0

  init(_ name: UnsafeRawBufferPointer, _ settings: MapSettings, _ context: inout some TaskHost) throws(Problem) {
    let map = name.equals("default") ? UnsafeRawBufferPointer(start: nil, count: 0) : name
    guard context.keyspace.maps.hasRoom(for: map) else {
      throw Problem(.outOfMemory, "Too many maps have settings. There is no limit on maps without settings.")
    }
    guard settings.mode == .replicated || !map.isEmpty else {
      throw Problem(.invalid, "The default map's mode cannot be changed. Use a named map.")
    }
    guard settings.mode != .atomic || context.shard.cluster.permits(.atomicBatches) else {
      throw .needs(.atomicBatches)
    }
    guard settings.mode != .checked || context.shard.cluster.permits(.handlers) else { throw .needs(.handlers) }
    if let view = context.shard.cluster.view {
      guard let topology = view.topology, !view.isForming else { throw context.shard.noCluster }
      guard settings.replicas <= UInt16(topology.copies) else { throw .tooManyReplicas }
      guard context.shard.cluster.hasLease || context.shard.awaitsLease() else { throw context.shard.noLease }
      guard context.tasks.proposals.count < ClusterLimits.mapRequests else { throw .overloaded }
    }
    self.name = [UInt8](name)
    entry = MapEntry(name: [UInt8](map), settings: settings)
    entry.settings.version = context.keyspace.maps.settings(of: map).version
    deadline = context.shard.monotonic + UInt64(context.shard.limits.writeTimeout) * 1_000_000
  }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    guard context.shard.cluster.view != nil else {
      let core = context.shard.index
      entry.settings.version = context.keyspace.maps.nextVersion(on: core)
      return spread(&context)
    }
    context.tasks.proposals.append(self)
    context.shard.propose(.setMap(entry))
  }

  /// Looks whether the topology has the settings.
  func resume(_ context: inout some TaskHost) {
    let current = entry.name.withUnsafeBytes { context.keyspace.maps.settings(of: $0) }
    guard current.version != entry.settings.version else {
      guard context.shard.monotonic >= deadline else { return context.tasks.proposals.append(self) }
      return finish(OperationResult(.settingsUnknown), &context)
    }
    entry.settings.version += 1
    guard current == entry.settings else { return finish(OperationResult(.settingsConflict), &context) }
    spread(&context)
  }

  /// Gives the settings to all cores: the others may not have adopted that topology yet.
  private func spread(_ context: inout some TaskHost) {
    missingCores = context.shard.coreCount
    for core in 0..<missingCores {
      let query = CoreQuery(kind: .setMap(entry.settings), map: entry.name)
      let result = context.ask(core, query) { _ in .task(id, element: 0, client: nil) }
      if let result { receive(result, element: 0, &context) }
    }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    missingCores -= 1
    guard missingCores == 0 else { return }
    var json = JSONWriter()
    json.object {
      $0.add("map", String(decoding: name, as: UTF8.self))
      $0.add("settings", json: entry.settings.json)
    }
    json.finish().withUnsafeBytes {
      var result = OperationResult(value: $0)
      result.contentType = RecordContentType(code: ContentType.json)
      finish(result, &context)
    }
  }

  private func finish(_ result: OperationResult, _ context: inout some TaskHost) {
    context.tasks.remove(id)
    context.finish(replyTo, result, pin: .none)
  }
}
