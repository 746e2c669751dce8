import ServerWire
import Wire

/// Where clients reach a node, if that differs from the addresses that other nodes use. Nodes never connect to these.
package struct AdvertisedAddresses: Equatable, Sendable {
  /// `host:port` for HTTP; empty if none is advertised.
  package var http = ""
  /// `host:port` for the binary protocol; empty if none is advertised.
  package var binary = ""

  /// The maximum length of each address, in bytes.
  package static var maximumLength: Int { 255 }

  package init() {}

  var isEmpty: Bool { http.isEmpty && binary.isEmpty }
}

extension BeaconWriter {
  mutating func advertised(_ addresses: AdvertisedAddresses) {
    text(addresses.http)
    text(addresses.binary)
  }
}

extension BeaconReader {
  mutating func advertised() throws(BeaconError) -> AdvertisedAddresses {
    var addresses = AdvertisedAddresses()
    addresses.http = try text()
    addresses.binary = try text()
    // They are copied into Location headers.
    guard (addresses.http + addresses.binary).utf8.allSatisfy({ $0 > 32 && $0 < 127 }) else { throw .malformed }
    return addresses
  }
}

extension Member {
  /// The HTTP address for clients: the advertised one, or else the one that the cluster knows.
  package var clientHTTP: String { advertised.http.isEmpty ? "\(http)" : advertised.http }
}

extension Topology {
  var hasAdvertisedAddresses: Bool { members.contains { $0?.advertised.isEmpty == false } }
}
