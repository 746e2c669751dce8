import CommandSupport
import Reactor
import Wire

/// How a node finds others on its networks, besides `--join`.
struct DiscoveryOptions {
  let usesBroadcast: Bool
  let usesMulticast: Bool
  private var channel = BeaconChannel()

  static let names = ["discovery", "discovery-port", "multicast-group"]

  /// The UDP port of beacons.
  var port: UInt16 { channel.port }
  /// The multicast groups on IPv4 and IPv6 networks.
  var group: SocketAddress { SocketAddress(v4: channel.group, port: port) }
  var group6: SocketAddress { SocketAddress(high: channel.group6.high, low: channel.group6.low, port: port) }

  /// - Parameter peer: this node's address for other nodes.
  init(_ values: [String: String], peer: SocketAddress) throws(SettingError) {
    let (on, off) = ((true, true), (false, false))
    (usesBroadcast, usesMulticast) = try ServerSettings.choice(
      values["discovery"] ?? "on", "discovery",
      [("on", on), ("broadcast", (true, false)), ("multicast", (false, true)), ("off", off)],
      others: [("true", on), ("yes", on), ("1", on), ("false", off), ("no", off), ("0", off)])
    if let text = values["discovery-port"] {
      guard let port = UInt16(text), port > 0 else {
        throw SettingError(sentence: "--discovery-port takes a port from 1 to 65535, not \"\(text)\".")
      }
      channel.port = port
    }
    if let text = values["multicast-group"], !channel.setGroups(text) {
      throw SettingError(sentence: "--multicast-group takes \(BeaconChannel.expectedGroups), not \"\(text)\".")
    }
    if peer.port == port, usesBroadcast || usesMulticast {
      throw SettingError(
        sentence: "--peer must not use port \(port), where all nodes listen for beacons (--discovery-port).")
    }
  }
}
