/// The UDP port and the multicast groups to which nodes send their beacons, and where nodes and clients listen.
package struct BeaconChannel: Sendable {
  /// Not the port of `--peer`, which belongs to one node of a machine.
  package var port: UInt16 = 3099
  /// 239.192.107.118, in the organisation-local scope (RFC 2365).
  package private(set) var group: UInt32 = 0xEFC0_6B76
  /// ff15::6b76:6400, a transient group of site scope (RFC 4291, section 2.7). Its datagrams come from addresses that
  /// can be answered without naming an interface, but still stay on the link.
  package private(set) var group6: (high: UInt64, low: UInt64) = (0xFF15 << 48, 0x6B76_6400)

  /// What `setGroups` accepts, for error messages.
  package static var expectedGroups: String {
    "an IPv4 multicast address such as 239.192.0.7, an IPv6 one beyond link-local scope such as ff15::7, or one of each"
  }

  /// The defaults.
  package init() {}

  /// Replaces the groups with those of a comma-separated list. Returns false if the list is invalid.
  package mutating func setGroups(_ text: String) -> Bool {
    var (hasV4, hasV6) = (false, false)
    for entry in text.split(separator: ",", omittingEmptySubsequences: false) {
      let bare = entry.filter { $0 != " " }
      let literal = bare.contains(":") && !bare.hasSuffix("]") ? "[\(bare)]" : String(bare)
      switch (try? JoinTargets(parsing: literal, defaultPort: 1))?.targets.first?.host {
      case .v4(let address) where !hasV4 && address >> 28 == 14:
        (group, hasV4) = (address, true)
      case .v6(let high, let low) where !hasV6 && high >> 56 == 0xFF && (high >> 48) & 15 > 2:
        (group6, hasV6) = ((high, low), true)
      default: return false
      }
    }
    return true
  }
}
