import Basics
import Engine
import Topology
import Wire

/// Changes a map's settings, for a client or a restore.
///
/// It finishes when all cores of all reachable nodes have the settings. Otherwise a client's next write could reach a
/// node that still stores the map's keys under the previous mode, which would hide them.
final class MapSettingsTask: RequestTask {
  private enum Phase {
    /// Nothing has been proposed yet.
    case initial
    /// Has read the current settings, and waits for the answer of the fence.
    case checking
    /// May propose the change.
    case checked
    /// Waits for the topology to show the result of the proposal.
    case proposed
    /// Another node has made the change. Waits for a topology that includes it.
    case following
    /// Waits for this many cores and nodes to confirm that they have the settings.
    case confirming(Int)
    /// Waits until the fence is closed.
    case closing
  }

  var id: UInt32 = 0
  /// Gets the result; set it before `start`.
  var replyTo = ReplyTarget.nobody
  /// Set these before `start` too. The deletion of a map closes its fence by itself.
  var fence: RetryFence?
  var closesFence: Bool = true
  /// When it stops waiting for the topology (monotonic nanoseconds).
  let deadline: UInt64
  /// While it is proposed, the entry has the version that it replaces.
  private var entry: MapEntry
  private var phase: Phase
  /// Nil if another node makes the change.
  private var change: SettingsChange?
  /// The mode that the proposal replaces.
  private var previousMode: MapSettings.Mode = .replicated
  /// Whether the response waits until the settings are on the disks.
  private var awaitsDisks: Bool = false
  /// Whether this node has records. Before that, the fence must write none: `restoreIfNew` would take it for data.
  private var isUsed: Bool = false
  /// The element of the results that come from this node's cores.
  private static let coreElement: Int = 1

  /// - Parameter sync: the client's request. A map that has or had the setting `sync` needs none.
  init(_ name: UnsafeRawBufferPointer, _ change: SettingsChange, sync: SyncMode, _ context: inout some TaskHost)
    throws(Problem)
  {
    let map = name.equals("default") ? UnsafeRawBufferPointer(start: nil, count: 0) : name
    let current: MapSettings = context.maps.settings(of: map)
    let settings: MapSettings = try change.applied(to: current, &context.turn.scratch)
    guard
      context.maps.hasRoom(for: map)
        || context.cluster.permits(.reclaimedNames) && context.maps.entries.contains(where: \.settings.isDefault)
    else {
      throw Problem(.outOfMemory, "Too many maps have settings. There is no limit on maps without settings.")
    }
    guard settings.mode == .replicated || !map.isEmpty else {
      throw Problem(.invalid, "The default map's mode cannot be changed. Use a named map.")
    }
    guard !settings.affectsReads || !map.isEmpty else {
      throw Problem(.invalid, "The default map does not support read and cache-control. Use a named map.")
    }
    guard !settings.isExtended || context.cluster.permits(.leases) else { throw .needs(.leases) }
    guard settings.mode != .atomic || context.cluster.permits(.atomicBatches) else {
      throw .needs(.atomicBatches)
    }
    guard settings.mode != .checked || context.cluster.permits(.handlers) else { throw .needs(.handlers) }
    guard !settings.limitsMemory || context.cluster.permits(.mapMemory) else { throw .needs(.mapMemory) }
    guard !settings.syncs || context.cluster.permits(.syncedWrites) else { throw .needs(.syncedWrites) }
    if let view = context.cluster.view {
      guard let topology = view.topology, !view.isForming else { throw context.shard.noCluster }
      guard settings.replicas <= UInt16(topology.copies) else { throw .tooManyReplicas }
      if let problem = context.leaseProblem { throw problem }
      guard context.tasks.waitingForView.count < ClusterLimits.mapRequests else { throw .overloaded }
    }
    let hasDisks: Bool = context.cluster.view?.topology?.usesDiskSets == true
    guard sync != .required || hasDisks else {
      throw context.cluster.permits(.diskSets) ? .syncWithoutJournal : .needs(.diskSets)
    }
    awaitsDisks =
      hasDisks && sync != .waived && (sync == .required || settings.syncs || current.syncs)
    entry = MapEntry(name: [UInt8](map), settings: settings)
    self.change = change
    phase = .initial
    deadline = context.monotonic + UInt64(context.limits.writeTimeout) * 1_000_000
  }

  /// Waits until all cores of this node have at least this version of a map's settings.
  private init(_ map: UnsafeRawBufferPointer, awaiting version: UInt64, _ context: inout some TaskHost) throws(Problem)
  {
    guard context.tasks.waitingForView.count < ClusterLimits.mapRequests else { throw .overloaded }
    entry = MapEntry(name: [UInt8](map), settings: MapSettings())
    entry.settings.version = version
    phase = .following
    deadline = context.monotonic + UInt64(context.limits.linkGreeting) * 1_000_000
  }

  /// Serves `readMapSettings` and `setMapSettings`. Returns the result, or nil if that goes to `target` later.
  static func serve<Host: TaskHost>(
    _ operation: UnsafePointer<Operation>, _ context: inout Host, _ target: (inout Host) -> ReplyTarget
  ) -> OperationResult? {
    let (key, body) = (operation.pointee.key, operation.pointee.body)
    let map = KeyRef.unmarked(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    let task: MapSettingsTask
    do {
      if operation.pointee.kind == .setMapSettings {
        let sync: SyncMode = operation.pointee.hasOptions ? operation.pointee.options.sync : .inherited
        task = try MapSettingsTask(
          map, SettingsChange(frame: context.turn.scratch.plainJSON(body)), sync: sync, &context)
        task.fence = RetryFence(operation, &context)
      } else if operation.pointee.isRelayed, body.count == 8 {
        task = try MapSettingsTask(map, awaiting: UInt64(littleEndian: body.loadUnaligned(as: UInt64.self)), &context)
      } else {
        // A node that has no topology yet would report the defaults.
        if let view = context.cluster.view, view.topology == nil {
          return OperationResult(context.shard.noCluster)
        }
        return result(MapEntry(name: [UInt8](map), settings: context.maps.settings(of: map)), &context)
      }
    } catch {
      return OperationResult(error)
    }
    task.replyTo = target(&context)
    // It continues in the next turn, so that it cannot reply in the middle of a frame batch.
    context.tasks.add(task)
    context.tasks.wake(task.id)
    return nil
  }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    resume(&context)
  }

  func resume(_ context: inout some TaskHost) {
    let current = entry.name.withUnsafeBytes { context.maps.settings(of: $0) }
    if case .initial = phase {
      do { entry.settings = try change!.applied(to: current, &context.turn.scratch) } catch {
        return finish(OperationResult(error), &context)
      }
      previousMode = current.mode
      if current.version == 0, context.cluster.permits(.reclaimedNames) {
        entry.settings.version = context.maps.entries.highestVersion
      }
      if let fence { return submit(fence, in: .checking, &context) }
    }
    switch phase {
    case .checked where current.version > entry.settings.version && context.monotonic < deadline:
      phase = .initial
      resume(&context)
    case .checked where context.tasks.waitingForView.count >= ClusterLimits.mapRequests:
      finish(OperationResult(.overloaded), &context)
    case .initial where context.cluster.view == nil, .checked where context.cluster.view == nil:
      entry.settings.version = context.maps.nextVersion(on: context.index)
      distribute(toOtherNodes: false, &context)
    case .initial, .checked:
      phase = .proposed
      context.tasks.waitForView(id, until: deadline)
      context.shard.propose(.setMap(entry))
      if awaitsDisks { context.shard.propose(.markWritten) }
    case .proposed where current.version <= entry.settings.version,
      .proposed where awaitsDisks && !isDurable(current, in: context.cluster.view?.topology),
      .following where current.version < entry.settings.version:
      guard context.monotonic >= deadline else { return context.tasks.waitForView(id, until: deadline) }
      finish(OperationResult(.settingsUnknown), &context)
    case .proposed:
      // Several instances of a program may set the same settings at once. That is not a conflict.
      entry.settings.version = current.version
      guard current == entry.settings else { return resolveConflict(&context) }
      if current.mode.hidesKeys(of: previousMode), change != .remove { logHiddenKeys(&context) }
      distribute(toOtherNodes: context.cluster.permits(.confirmedSettings), &context)
    case .following:
      entry.settings = current
      distribute(toOtherNodes: false, &context)
    case .checking, .confirming, .closing: preconditionFailure("only results continue it")
    }
  }

  private func submit(_ fence: RetryFence, in next: Phase, _ context: inout some TaskHost) {
    phase = next
    let closes: Bool = if case .closing = next { true } else { false }
    let target: ReplyTarget = .task(id, element: 0, client: nil)
    if let result: OperationResult = fence.submit(closes: closes, isDurable: isUsed, replyTo: target, &context) {
      receive(result, element: 0, &context)
    }
  }

  /// Another core may have distributed equal settings before this one has adopted their topology.
  private func isDurable(_ current: MapSettings, in topology: Topology?) -> Bool {
    guard let topology else { return false }
    return topology.disks.areSettingsDurable && topology.settings(of: entry.name).version >= current.version
  }

  /// Another change has come first. A patch is merged into that one, since it may concern other settings.
  private func resolveConflict(_ context: inout some TaskHost) {
    guard case .merge = change, context.monotonic < deadline else {
      return finish(OperationResult(.settingsConflict), &context)
    }
    phase = .initial
    resume(&context)
  }

  private func logHiddenKeys(_ context: inout some TaskHost) {
    context.shard.log(.notice, "the map's mode has changed: any keys of its previous mode are hidden", type: "MAP") {
      $0.add("map", String(decoding: entry.name, as: UTF8.self))
      $0.add("from", previousMode.name.description)
      $0.add("to", entry.settings.mode.name.description)
    }
  }

  /// Gives the settings to all cores, which may not have adopted that topology yet, and asks other nodes to confirm.
  private func distribute(toOtherNodes: Bool, _ context: inout some TaskHost) {
    var links: [Int] = []
    if toOtherNodes, context.mayPostpone {
      for link in context.peers where link.state == .up {
        links.append(link.index)
      }
    }
    phase = .confirming(links.count + context.shard.coreCount)
    for link in links { requestConfirmation(over: link, &context) }
    for core in 0..<context.shard.coreCount {
      let query = CoreQuery(kind: .setMap, options: TopologyCommand.setMap(entry).encoded())
      let result = context.ask(core, query) { _ in .task(id, element: UInt32(Self.coreElement), client: nil) }
      if let result { receive(result, element: Self.coreElement, &context) }
    }
  }

  private func requestConfirmation(over link: Int, _ context: inout some TaskHost) {
    let map = context.turn.scratch.copy(entry.name)
    // A record's key can't be empty.
    let key = context.turn.scratch.copy([UInt8(ascii: "-")])
    var operation = Operation(kind: .readMapSettings, key: .listing(map, key, PartitionID(0)))
    let version = withUnsafeBytes(of: entry.settings.version.littleEndian) { [UInt8]($0) }
    operation.body = context.turn.scratch.copy(version)
    operation.hasOptions = true
    operation.options.timeout = UInt32(context.limits.linkGreeting)
    context.relay(&operation, over: link, .task(id, element: 0, client: nil))
  }

  /// A node that fails to confirm is ignored: the change is committed, and it gets it with the topology.
  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    if element == Self.coreElement, !result.value.isEmpty { isUsed = true }
    switch (phase, RetryFence.state(result)) {
    case (.confirming(let missing), _) where missing > 1: phase = .confirming(missing - 1)
    case (.confirming, _):
      if closesFence, let fence { return submit(fence, in: .closing, &context) }
      finish(Self.result(entry, &context), &context)
    case (.checking, .open):
      phase = .checked
      context.tasks.wake(id)
    case (.checking, .closed):
      entry.settings = entry.name.withUnsafeBytes { context.maps.settings(of: $0) }
      finish(Self.result(entry, &context), &context)
    case (.checking, .unknown): finish(result, &context)
    case (.closing, .unknown): finish(OperationResult(.settingsUnknown), &context)
    case (.closing, _): finish(Self.result(entry, &context), &context)
    default: preconditionFailure("a result that was not requested")
    }
  }

  private static func result(_ entry: MapEntry, _ context: inout some TaskHost) -> OperationResult {
    var json = JSONWriter()
    json.object {
      $0.add("map", entry.name.isEmpty ? "default" : String(decoding: entry.name, as: UTF8.self))
      $0.add("settings", json: entry.settings.json)
    }
    var result = OperationResult(value: context.turn.scratch.copy(json.finish()))
    result.contentType = RecordContentType(code: ContentType.json)
    return result
  }

  private func finish(_ result: OperationResult, _ context: inout some TaskHost) {
    context.tasks.remove(id)
    context.finish(replyTo, result, pin: .none)
  }
}
