import Basics
import CommandSupport
import ControlPlane
import Engine
import Node
import Reactor
import ServerWire
import Topology
import Wire

/// Runs the `Node` on core 0: passes in datagrams, time, reports and disk events, and carries out its output.
final class NodeDriver {
  private let shared: SharedState
  private let node: Node
  private let disk: DiskThread?
  private let log: ClusterLog
  private var sockets: ClusterSockets
  private var places: JoinPlaces
  /// Whether the node has had input since its last tick, and whether it has ticked since `takeCounts`.
  private var hasInput = true
  private var hasNewCounts = false

  init(_ node: Node, disk: DiskThread?, _ shared: SharedState, _ sockets: ClusterSockets) {
    (self.node, self.disk, self.shared, self.sockets) = (node, disk, shared, sockets)
    log = ClusterLog(shared.log, node.control.identity)
    places = JoinPlaces(shared.settings.cluster.join, own: sockets.address, waker: shared.wakers[0])
    node.control.setJoin(places.list, now: Clock.monotonic())
  }

  /// When `turn` is due even if nothing happens.
  var deadline: UInt64 { node.ending == nil ? min(node.deadline, places.nextLook) : .max }

  /// Takes a datagram.
  func receive(_ event: UnsafePointer<Event>, _ loop: inout Loop, now: UInt64) {
    let bytes = UnsafeRawBufferPointer(start: event.pointee.bytes, count: event.pointee.count)
    node.receive(bytes, from: PeerAddress(event.pointee.source), now: now)
    hasInput = true
    carryOutEffects(&loop)
  }

  /// The loop's waker has fired: the disk thread has events, or names were resolved.
  func woken() {
    hasInput = true
    guard places.isAsking else { return }
    for message in places.takeAnswers() { shared.log.write(.notice, message, []) }
    node.control.setJoin(places.list, now: Clock.monotonic())
  }

  /// The first signal.
  func leave(now: UInt64) {
    node.leave(now: now)
    hasInput = true
    carryOutOutput()
  }

  /// The second signal.
  func abort() {
    node.abort()
    carryOutOutput()
  }

  /// Does what is due.
  func turn(_ loop: inout Loop, now: UInt64) {
    guard node.ending == nil, hasInput || now >= deadline || shared.hasReports else { return }
    (hasInput, hasNewCounts) = (false, true)
    if now >= places.nextLook {
      places.refresh(now: now, isSeeking: node.control.topologyVersion == nil)
      node.control.setJoin(places.list, now: now)
    }
    for report in shared.takeReports() { node.handle(report, now: now) }
    for event in disk?.takeEvents() ?? [] { node.handle(event, now: now) }
    if now >= node.control.deadline { sockets.refresh(&loop, now: now) }
    node.tick(now: now, wall: (now &+ UInt64(bitPattern: Clock.realtimeOffset())) / 1_000_000)
    carryOutEffects(&loop)
    carryOutOutput()
  }

  /// The counts of datagrams; nil if they cannot have changed.
  func takeCounts(_ loop: inout Loop) -> DatagramCounts? {
    guard exchange(&hasNewCounts, with: false) else { return nil }
    var counts = node.control.datagrams
    let statistics = loop.statistics.datagrams
    counts.dropped = statistics.dropped + statistics.refused
    return counts
  }

  private func carryOutEffects(_ loop: inout Loop) {
    guard !node.control.effects.isEmpty else { return }
    for effect in exchange(&node.control.effects, with: []) {
      switch effect {
      case .send(let address, let bytes): sockets.send(bytes, to: SocketAddress(address), &loop)
      case .broadcast(let bytes):
        sockets.broadcast(bytes, &loop)
        for address in places.next() { sockets.send(bytes, to: address, &loop) }
      case .event(let event): log.write(event, node.control)
      case .topologyChanged, .restart: break  // the node acts on these
      }
    }
  }

  private func carryOutOutput() {
    let output = node.takeOutput()
    for line in output.lines { log.write(line) }
    if !output.disk.isEmpty { disk?.send(output.disk) }
    shared.clock.publish(offset: node.control.clock.offset)
    if let view = output.view { shared.publish(view) }
    if let leaseEnd = output.leaseEnd {
      shared.clock.publish(leaseEnd: leaseEnd, wallOffsetLimit: node.wallOffsetLimit)
    }
    if output.isViewUrgent { shared.wakeOthers(than: 0) }
    if node.ending != nil { shared.stop(core: 0) }
  }
}
