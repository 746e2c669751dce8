import KVClientCore
import Logging
import Synchronization

/// What a client notices of its cluster, for logs and displays. Nobody needs it to use the client: see
/// ``KVClient/events``.
public enum KVEvent: Hashable, Sendable {
  /// The client opens a connection to this address.
  case connecting(address: String)
  /// A node answers at this address.
  case connected(address: String)
  /// A connection has ended, or there was none, for this reason. The client goes on with other nodes.
  case disconnected(address: String, reason: String)
  /// A node belongs to the cluster.
  case joined(node: String)
  /// A node doesn't belong to the cluster any more.
  case left(node: String)
  /// A node is in this state now, as the others see it.
  case changed(node: String, state: KVNodeState)
}

/// What a node does in its cluster.
public enum KVNodeState: UInt8, Sendable {
  /// It has joined, and doesn't serve yet.
  case joining = 1
  /// It serves.
  case active
  /// The other nodes don't reach it.
  case down
  /// It gives its data to the others, and ends then.
  case leaving
}

extension KVEvent {
  /// Nil for a state that this version doesn't know, and for what only the log tells.
  fileprivate init?(_ event: ClientEvent) {
    switch event {
    case .connecting(let address): self = .connecting(address: address)
    case .connected(let address): self = .connected(address: address)
    case .disconnected(let address, let reason): self = .disconnected(address: address, reason: reason)
    case .joined(let node): self = .joined(node: node)
    case .left(let node): self = .left(node: node)
    case .changed(let node, let state):
      guard let state = KVNodeState(rawValue: state) else { return nil }
      self = .changed(node: node, state: state)
    case .tokenRefused, .repeated, .foreignNode, .clusterReplaced: return nil
    }
  }
}

/// Who wants to know of events, and what they have missed.
final class EventList: Sendable {
  /// Events that wait for a slow reader; older ones are dropped.
  private static var maximumWaiting: Int { 1000 }

  fileprivate struct State {
    var readers: [Int: AsyncStream<KVEvent>.Continuation] = [:]
    var count = 0
    var isOver = false
    var clusterChanges: Int = 0
    /// What is true now, as the events that said so.
    var connections: [KVEvent] = []
    var nodes: [KVEvent] = []
  }
  private let state = Mutex(State())
  private let log: ClientLog?
  private let metrics = ConnectionMetrics()
  private let onClusterChange: (@Sendable (String, String) -> Void)?

  init(_ configuration: KVClient.Configuration? = nil) {
    log = configuration?.logger.map(ClientLog.init)
    onClusterChange = configuration?.onClusterChange
  }

  /// A stream that begins with what is true now.
  func stream() -> AsyncStream<KVEvent> {
    let (stream, reader) = AsyncStream.makeStream(
      of: KVEvent.self, bufferingPolicy: .bufferingNewest(EventList.maximumWaiting))
    let number: Int? = state.withLock { state in
      for event in state.connections + state.nodes { reader.yield(event) }
      guard !state.isOver else { return nil }
      state.count += 1
      state.readers[state.count] = reader
      return state.count
    }
    guard let number else {
      reader.finish()
      return stream
    }
    reader.onTermination = { [weak self] _ in _ = self?.state.withLock { $0.readers.removeValue(forKey: number) } }
    return stream
  }

  func tell(_ event: ClientEvent) {
    log?.tell(event)
    metrics.tell(event)
    if case .clusterReplaced(let old, let new) = event {
      state.withLock { $0.clusterChanges += 1 }
      onClusterChange?(old, new)
    }
    guard let event = KVEvent(event) else { return }
    state.withLock { state in
      switch event {
      case .connecting: break
      case .connected: state.connections.append(event)
      case .disconnected(let address, _):
        if let place = state.connections.firstIndex(of: .connected(address: address)) {
          state.connections.remove(at: place)
        }
      case .joined: state.nodes.append(event)
      case .left(let node):
        if let place = state.nodes.firstIndex(of: .joined(node: node)) { state.nodes.remove(at: place) }
        if let place = state.place(of: node) { state.nodes.remove(at: place) }
      case .changed(let node, _):
        if let place = state.place(of: node) { state.nodes[place] = event } else { state.nodes.append(event) }
      }
      for reader in state.readers.values { reader.yield(event) }
    }
  }

  /// How often the client has continued with a new cluster.
  var clusterChanges: Int { state.withLock { $0.clusterChanges } }

  /// Whether the client is closed.
  var isOver: Bool { state.withLock { $0.isOver } }

  /// The client is closed.
  func end() {
    metrics.end()
    let readers = state.withLock { state in
      state.isOver = true
      defer { state.readers = [:] }
      return state.readers.values
    }
    for reader in readers { reader.finish() }
  }
}

extension EventList.State {
  /// Where it is noted which state a node is in.
  fileprivate func place(of node: String) -> Int? {
    nodes.firstIndex { if case .changed(node, _) = $0 { true } else { false } }
  }
}

extension KVClient {
  /// What happens to the client's connections, and to the nodes of its cluster, from now on; in the beginning, what is
  /// true now. Nodes of version 0.1.0 don't report the members of their cluster.
  ///
  /// ```swift
  /// for await event in kv.events { logger.info("\(event)") }
  /// ```
  public var events: AsyncStream<KVEvent> { eventList.stream() }
}
