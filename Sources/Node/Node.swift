import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// The lifecycle of a node: it finds its cluster, restores data, serves, hands over or saves its data, and stops.
///
/// It makes no system calls, so the server and the simulator run the same code. Its driver passes in datagrams, reports
/// of the cores, results of disk jobs and signals, and then calls `tick`. After that it carries out `control.effects`
/// and `takeOutput()`. Times are monotonic nanoseconds.
package final class Node {
  /// What the node is doing.
  package enum Phase: Equatable, Sendable {
    /// It has no part in a cluster yet.
    case seeking
    /// Its cluster is loading a snapshot.
    case restoring
    case serving
    /// It was told to stop, and other members take over its data.
    case leaving
    /// All members were told to stop, and the keepers save the final snapshot.
    case saving
    /// It takes no part in the cluster any more. The cores finish their requests, and then the process ends.
    case stopped(Ending)
  }

  /// Why a node has stopped.
  package enum Ending: Equatable, Sendable {
    /// A signal said so. If `discardsData`, the cluster's data ends with the node.
    case stopped(discardsData: Bool)
    /// It had to end before other nodes had all of its data.
    case gaveUp
    /// It was cut off from its cluster for `NodeSettings.exitWhenIsolated`.
    case isolated
    /// Its cluster continues without it, so the process must start again as a new node.
    case restart(RestartReason)
    case failed(String)
  }

  /// The driver carries out its effects, and gives it the addresses of `--join`.
  package let control: ControlPlane
  /// As of the last `tick` or signal.
  package private(set) var phase = Phase.seeking
  /// Whether it has stopped with data that is safe only once its journal is closed.
  package private(set) var reliesOnJournal = false
  private let settings: NodeSettings
  private var random: Chance
  private var output = NodeOutput()
  private var publisher: ViewPublisher
  private var publishedAt: UInt64 = 0
  /// The view that the phase was derived from. Reading its topology is too expensive for every tick.
  private var checkedView: ClusterView?
  private var opening: DirectoryOpening?
  private var storage: Storage?
  private var shutdown: Shutdown?
  /// Why the node leaves without having been told to.
  private var failure: String?
  /// Since when other members exist and this node has no lease.
  private var isolatedSince: UInt64?

  /// - Parameter disk: what the node has found on its disk; nil without `--data-dir` and `--restore`.
  package init(_ control: ControlPlane, settings: NodeSettings, disk: OpenedDisk?, seed: UInt64, now: UInt64) {
    self.control = control
    self.settings = settings
    random = Chance(seed: seed)
    if disk?.isOpening == true {
      opening = DirectoryOpening(control, timeout: settings.diskTimeout, now: now)
    } else {
      storage = disk.map { Storage($0, control, settings: settings, now: now) }
    }
    publisher = ViewPublisher(control, readyCopies: settings.readyCopies)
  }

  /// What the cores were told last.
  package var view: ClusterView { publisher.view }

  /// Why the node has stopped; nil while it runs.
  package var ending: Ending? {
    guard case .stopped(let ending) = phase else { return nil }
    return ending
  }

  /// The cores must not use the lease once the machine's clock is beyond this; see `ClusterClock.wallOffsetLimit`.
  package var wallOffsetLimit: Int64 { view.isAlone ? .max : control.clock.wallOffsetLimit }

  /// False while it drops datagrams; see `DirectoryOpening`.
  package var isListening: Bool { opening == nil }

  /// When `tick` is due even without input.
  package var deadline: UInt64 {
    guard ending == nil, opening?.isSilent != true else { return .max }
    let isolation = isolatedSince.flatMap { since in settings.exitWhenIsolated.map { since + $0 } }
    return min(control.deadline, storage?.deadline ?? .max, shutdown?.deadline ?? .max, isolation ?? .max)
  }

  /// What the driver has to do, apart from `control.effects`.
  package func takeOutput() -> NodeOutput {
    // A node that a signal has stopped gets no further tick.
    if ending != nil, !view.progress.hasStopped { publish(publishedAt) }
    return exchange(&output, with: NodeOutput())
  }

  // MARK: Inputs

  /// Takes a datagram.
  package func receive(_ datagram: UnsafeRawBufferPointer, from address: PeerAddress, now: UInt64) {
    if ending == nil, isListening { control.receive(datagram, from: address, now, &random) }
  }

  /// Takes a report of the cores.
  package func handle(_ report: CoreReport, now: UInt64) {
    guard ending == nil else { return }
    switch report {
    case .storedBytes(let count):
      control.storedBytes = count
      return
    case .departure(let departure):
      shutdown?.note(departure, now: now)
      return
    case .command where opening != nil: return
    case .firstWrite, .command(.markWritten): control.markWritten()
    case .command(.setMap(let entry)): control.setMap(entry, now: now)
    case .command(.removeMember(let node)): control.giveUp(node, now: now)
    case .command(.recover(.abandon)): control.stopWaitingForData(now: now)
    case .command(.recover(.claim)): control.keepOwnHistory()
    case .command(let command): control.request(command, now: now)
    case .partitionRequests(let requests): control.setPartitionRequests(requests, now: now)
    case .faults(let faults):
      publisher.tracker.resources = faults.resources
      control.setFaults(faults)
    }
    control.tick(now, &random)
  }

  /// Takes an event of the `DiskWorker`.
  package func handle(_ event: DiskEvent, now: UInt64) {
    guard ending == nil else { return }
    switch event {
    case .log(let line): output.lines.append(line)
    case .opened(let inventory):
      (opening, storage) = (nil, Storage(inventory, control, settings: settings, now: now))
      control.restartListening(now: now)
    case .failed(let reason) where opening != nil: phase = .stopped(.failed(reason))
    default:
      guard let fatal = storage?.handle(event, control, &output, now: now) else { return }
      failure = fatal
      leave(now: now)
    }
  }

  /// The first signal: the node stops as soon as its data is safe, or at once if nothing could keep it.
  package func leave(now: UInt64) {
    if case .restart = ending { phase = .stopped(.stopped(discardsData: false)) }
    guard ending == nil, shutdown == nil else { return }
    guard !control.isAlone(now) || awaitsFinalSnapshot else { return stop() }
    shutdown = Shutdown(settings, now: now)
    output.log(.info, "leaving the cluster", type: "LEAVING")
  }

  /// The second signal, or the end of `leaveTimeout`: the node stops whatever is lost by that.
  package func abort() {
    guard ending == nil else { return }
    // Until all cores have reported, everything may be at stake.
    guard let shutdown, shutdown.departure?.isEmpty != true, control.isWritten != false else {
      phase = .stopped(.stopped(discardsData: false))
      return
    }
    if isJournaled { return stopWithJournal() }
    output.log(
      .error, "stopped before other nodes had all of this node's data: the rest is lost", type: "GIVENUP",
      shutdown.departure?.logFields ?? [])
    phase = .stopped(.gaveUp)
  }

  /// Does what is due, and what follows from the inputs since the last call.
  ///
  /// - Parameter wall: the machine's time, in milliseconds since 1970.
  package func tick(now: UInt64, wall: UInt64) {
    opening?.tick(&output, now: now)
    guard ending == nil, opening?.isSilent != true else { return }
    control.setWall(wall, now: now)
    if now >= control.deadline { control.tick(now, &random) }
    publish(now)
    for command in storage?.step(publisher.view, control, &output, now: now) ?? [] {
      control.request(command, now: now)
      control.tick(now, &random)
    }
    if let reason = control.restart {
      // A node that was told to stop does not start again.
      let isFinal = reason == .left || shutdown != nil
      phase = .stopped(isFinal ? failure.map(Ending.failed) ?? .stopped(discardsData: false) : .restart(reason))
    } else {
      if exchange(&checkedView, with: view) !== view || shutdown != nil {
        checkDirectory(now)
        if ending == nil { updatePhase() }
      }
      checkIsolation(now)
      if let deadline = shutdown?.deadline, now >= deadline, ending == nil { advanceShutdown(now) }
    }
    // Steps since the first update may have changed the topology, and a lease must not be newer than the view.
    publish(now)
  }

  private func publish(_ now: UInt64) {
    publishedAt = now
    publisher.update(
      control, phase: phase, departure: shutdown?.departure, isStopping: shutdown != nil, &output, now: now)
  }

  private func updatePhase() {
    let topology = view.topology
    phase =
      if shutdown != nil {
        topology?.isClosing == true ? .saving : .leaving
      } else if topology?.isRestoring == true {
        .restoring
      } else {
        view.isForming ? .seeking : .serving
      }
  }

  // MARK: Stopping

  private func advanceShutdown(_ now: UInt64) {
    switch shutdown!.advance(
      control, view, awaitsSnapshot: awaitsFinalSnapshot, isJournaled: isJournaled, &output, now: now)
    {
    case .wait: break
    case .leaveCluster:
      control.leave()
      control.tick(now, &random)
    case .stop: stop()
    case .stopWithJournal: stopWithJournal()
    case .giveUp: abort()
    }
  }

  private func stop() { phase = .stopped(failure.map(Ending.failed) ?? .stopped(discardsData: isLastAndUnsaved)) }

  private func stopWithJournal() { (phase, reliesOnJournal) = (.stopped(.stopped(discardsData: false)), true) }

  /// Whether the node's data outlasts its process.
  private var isJournaled: Bool { storage?.isJournaling == true && control.topology?.isJournaled == true }

  /// Whether no other member stays, and the cluster's data is in no final snapshot.
  private var isLastAndUnsaved: Bool {
    guard let topology = control.topology, topology.isWritten, !topology.isRestoring else { return false }
    // Without a leader the topology cannot record this node's own snapshot.
    if control.leader == nil, control.saving?.hasFinal == true { return false }
    let others = topology.members.compactMap { $0 }.filter { $0.id != control.id }
    return others.allSatisfy { $0.state == .leaving || $0.state == .down } && !topology.hasFinalSnapshot
  }

  /// Whether the node must stay, since keepers have yet to save the final snapshot.
  private var awaitsFinalSnapshot: Bool {
    guard let topology = control.topology, topology.permits(.restarts), isLastAndUnsaved else { return false }
    return storage?.hasDirectory == true || !topology.keepers.isEmpty
  }

  /// A cluster refuses nodes that would stop its synced writes, but its founders learn of those only from the journals.
  private func checkDirectory(_ now: UInt64) {
    guard storage?.hasDirectory != true, shutdown == nil, let topology: Topology = view.topology,
      topology.disks.usesSync,
      topology.isFoundedFromJournals, topology.recovery.hasRestored
    else { return }
    failure = "The cluster uses synced writes, so this node needs --data-dir."
    leave(now: now)
  }

  private func checkIsolation(_ now: UInt64) {
    guard let timeout = settings.exitWhenIsolated else { return }
    isolatedSince = !view.isAlone && control.leaseEnd(now) <= now ? isolatedSince ?? now : nil
    guard let isolatedSince, now >= isolatedSince + timeout else { return }
    output.log(
      .error, "cut off from the cluster for too long", type: "ISOLATED", [("seconds", "\(timeout / 1_000_000_000)")])
    phase = .stopped(.isolated)
  }
}
