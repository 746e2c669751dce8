import Basics
import Topology
import Wire

// What the TLS transport needs from the engine, which itself sees only plaintext.
extension Connections {
  /// Records that a client uses TLS, so that redirects keep the scheme.
  package func markEncrypted(_ id: ConnectionID) { find(id)?.pointee.isEncrypted = true }

  /// Returns the frame that ends the plain part of a link. Nil until the link is up and has no output pending, because
  /// the frame must not split another. Always nil for an older node, which is about to leave the cluster.
  package func upgradeMarker(_ id: ConnectionID) -> [UInt8]? {
    guard let connection = find(id), connection.pointee.state == .open, !connection.pointee.isLast,
      connection.pointee.output.isEmpty, let peer = connection.pointee.peer, peer.pointee.isNode,
      peer.pointee.version >= Greeting.version(level: Feature.encryptedLinks.level)
    else { return nil }
    var frame = [UInt8](repeating: 0, count: FrameLayout.headCount)
    frame.withUnsafeMutableBytes {
      FrameLayout.seal($0.baseAddress!, length: $0.count, .pong, id: PeerState.upgradeMarkerID, peer.pointee.outgoing)
    }
    return frame
  }

  /// Returns whether the other node's marker has arrived since the last call.
  package func takeUpgradeMarker(_ id: ConnectionID) -> Bool {
    guard let peer = find(id)?.pointee.peer, peer.pointee.hasUpgradeMarker else { return false }
    peer.pointee.hasUpgradeMarker = false
    return true
  }
}
