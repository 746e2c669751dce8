import Basics
import Engine
import Reactor
import TLS
import Topology

// Encrypts links to other nodes.
//
// A link that was opened while the cluster had older members is upgraded in place, because closing it would leave the
// outcome of its operations unknown. The dialer sends a marker frame, and the acceptor replies with one. Each marker is
// its sender's last plain frame. The dialer starts the handshake when it receives the reply, so neither side receives
// plain and encrypted bytes together. Output is held back in the meantime.
extension TLSTransport {
  /// Call when the engine has dialed a link.
  mutating func dialed(_ socket: SocketID) {
    let isEncrypted = clusterSupportsTLS && options.encryptsLinks
    let connection = TLSConnection(socket, .dialed, isEncrypted ? .connecting : .plainLink)
    connection.isKnownToEngine = true
    connection.usesSharedKey = isEncrypted
    if !isEncrypted { count(connection, in: .plainLinks) }
    insert(connection)
  }

  /// Starts to encrypt links once all members support it.
  mutating func adopt(_ view: ClusterView) {
    guard view.permitsEncryptedLinks, !clusterSupportsTLS else { return }
    clusterSupportsTLS = true
    guard options.encryptsLinks else { return }
    for case let connection? in connections where connection.origin == .dialed && connection.state == .plainLink {
      pendingUpgrades.append(connection)
    }
  }

  mutating func receivedUpgradeMarker(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    if connection.state == .upgrading {
      connection.state = .handshaking
      schedule(connection)
    } else if connection.origin == .peerPort, options.linkContext != nil, !connection.isUpgrade {
      connection.isUpgrade = true
      pendingUpgrades.append(connection)
      continueUpgrades(&loop, &core)
    }
  }

  /// Sends the marker on each pending link whose output queue is empty.
  mutating func continueUpgrades(_ loop: inout Loop, _ core: inout Core) {
    let pending = pendingUpgrades
    pendingUpgrades = []
    for connection in pending where connection.state == .plainLink {
      guard let marker = core.connections.upgradeMarker(connection.id) else {
        pendingUpgrades.append(connection)
        continue
      }
      connection.isUpgrade = true
      connection.usesSharedKey = true
      connection.state = connection.origin == .dialed ? .upgrading : .handshaking
      setTimeout(shared.settings.limits.headTimeout, connection)
      connection.sendPlain(marker, &loop)
      do throws(TLSError) { _ = try makeSession(connection) } catch { fail(connection, error, &loop, &core) }
    }
  }
}
