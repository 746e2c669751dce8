import KVClientCore
import Logging
import Synchronization

/// What a client notices, in the log of its program.
///
/// What heals by itself is logged at `info` at most, and what belongs to every day at `debug`.
final class ClientLog: Sendable {
  /// By address: the nodes that are connected, and those that reject the token or are in another cluster.
  private struct State {
    var connected: Set<String> = []
    var refusing: Set<String> = []
  }

  private let logger: Logger
  private let state = Mutex(State())

  init(_ logger: Logger) { self.logger = logger }

  func tell(_ event: ClientEvent) {
    switch event {
    case .connecting(let address):
      logger.trace("Connecting to a node", metadata: ["kvd.address": "\(address)"])
    case .connected(let address):
      state.withLock { state in
        state.connected.insert(address)
        state.refusing.remove(address)
      }
      logger.debug("Connected to a node", metadata: ["kvd.address": "\(address)"])
    case .disconnected(let address, let reason):
      let wasConnected = state.withLock { $0.connected.remove(address) != nil }
      let metadata: Logger.Metadata = ["kvd.address": "\(address)", "kvd.reason": "\(reason)"]
      if wasConnected {
        logger.info("Lost the connection to a node", metadata: metadata)
      } else {
        logger.debug("Couldn't connect to a node", metadata: metadata)
      }
    case .tokenRefused(let address):
      // Each attempt is refused, until somebody changes a token.
      let isNews = state.withLock { $0.refusing.insert(address).inserted }
      logger.log(
        level: isNews ? .warning : .debug, "A node rejected the token", metadata: ["kvd.address": "\(address)"])
    case .foreignNode(let address):
      let isFirst = state.withLock { $0.refusing.insert(address).inserted }
      logger.log(
        level: isFirst ? .warning : .debug, "Ignoring a node that is not a member of this cluster",
        metadata: ["kvd.address": "\(address)"])
    case .clusterReplaced(let old, let new):
      logger.warning(
        "Connected to a new cluster; earlier data may be lost",
        metadata: ["kvd.cluster": "\(new)", "kvd.previous_cluster": "\(old)"])
    case .repeated(let count, let reason):
      logger.debug("Repeating operations", metadata: ["kvd.operations": "\(count)", "kvd.reason": "\(reason)"])
    case .joined(let node): logger.debug("A node has joined the cluster", metadata: ["kvd.node": "\(node)"])
    case .left(let node): logger.debug("A node has left the cluster", metadata: ["kvd.node": "\(node)"])
    case .changed(let node, let state):
      let name = KVNodeState(rawValue: state).map { "\($0)" } ?? "\(state)"
      logger.debug("A node has changed its state", metadata: ["kvd.node": "\(node)", "kvd.state": "\(name)"])
    }
  }
}
