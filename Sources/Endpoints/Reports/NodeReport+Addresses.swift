import Basics
import Topology
import Wire

extension NodeReport {
  /// Adds a member's client addresses. If `http` is an advertised address, `internal_http` is the node's own.
  ///
  /// - Parameter unknown: stands for the address of a member that has not reported it yet.
  func appendClientAddresses(of member: Member, unknown: String? = nil, to json: inout JSONWriter) {
    var member = member
    // Below feature level 3 the topology has no advertised addresses, but a node knows its own.
    if let identity = view?.identity, identity.id == member.id { member.advertised = identity.advertised }
    let own = member.http == .none ? unknown : "\(member.http)"
    json.add("http", member.advertised.http.isEmpty ? own : member.advertised.http)
    if !member.advertised.http.isEmpty { json.add("internal_http", own) }
    if !member.advertised.binary.isEmpty { json.add("binary", member.advertised.binary) }
  }
}
