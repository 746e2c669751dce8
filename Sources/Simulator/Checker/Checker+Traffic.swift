import ControlPlane
import ServerWire

extension Checker {
  /// What a node may send in a second, whatever the size of its cluster: pings by their number and reason; and in all,
  /// for a node that leads, as much again for each follower as heartbeats and a busy log need.
  mutating func checkTraffic(_ hosts: [Host], _ now: UInt64) {
    let settings = options.settings
    let pings = settings.observers * 11 * (1 + 2 * settings.indirectProbes)
    let bound = pings * 4 + 400 + 30 * hosts.count + 2 * Int(settings.bulkRate)
    for number in views.indices {
      let sent = views[number].sent
      let total = sent.reduce(0, +)
      if sent[Int(BeaconKind.ping.rawValue)] > pings || total > bound {
        let words = Traffic(datagrams: total, kinds: sent).words
        violate(.boundedTraffic, "n\(number) sent in a second \(words)", now)
      }
      traffic[number] = Traffic(datagrams: total, bytes: views[number].sentBytes, kinds: sent)
      views[number].sentBytes = 0
      for kind in sent.indices { views[number].sent[kind] = 0 }
    }
  }
}
