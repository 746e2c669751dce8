import ControlPlane
import Reactor
import Topology
import Wire

/// The places of `--join` as addresses: names are looked up again and again, since what they stand for changes.
struct JoinPlaces {
  /// Addresses that one beacon goes to at most; more take turns.
  private static var maximumPerBeacon: Int { 128 }

  private let targets: JoinTargets
  /// Where this node listens for others.
  private let own: SocketAddress
  private let resolver: Resolver?
  private var found: [String: [SocketAddress]] = [:]
  /// Names that weren't found when they were asked for last, and why.
  private var failed: [String: String] = [:]
  private(set) var addresses: [SocketAddress] = []
  /// What the control plane is to know of them.
  private(set) var list = JoinList()
  private var turn = 0
  /// Names may be under way.
  var isAsking: Bool { resolver != nil }
  /// When names are asked for again, and this machine's addresses.
  private(set) var nextLook: UInt64

  /// - Parameter own: this node's address for others.
  init(_ targets: JoinTargets, own: SocketAddress, waker: Waker) {
    self.targets = targets
    self.own = own
    resolver = targets.names.isEmpty ? nil : Resolver(waker: waker)
    nextLook = targets.targets.isEmpty ? .max : 0
    refreshList()
  }

  /// Asks for the names' addresses when it is time to: often while a cluster is sought.
  mutating func refresh(now: UInt64, isSeeking: Bool) {
    guard now >= nextLook else { return }
    nextLook = isSeeking ? now + 1_000_000_000 : resolver == nil ? .max : now + 10_000_000_000
    if let resolver { for name in targets.names { resolver.resolve(name) } }
    if isSeeking { refreshList() }
  }

  /// Takes what was found. What is found no more is kept, since name servers fail, too.
  ///
  /// - Returns: sentences about names that can't be looked up any more, each once until it can.
  mutating func takeAnswers() -> [String] {
    guard let answers = resolver?.takeAnswers(), !answers.isEmpty else { return [] }
    var news: [String] = []
    for answer in answers {
      switch answer.outcome {
      case .addresses(let addresses):
        found[answer.name] = addresses
        failed[answer.name] = nil
      case .failed(let reason):
        // Before it was found for the first time, the node says that it waits for it.
        if failed.updateValue(reason, forKey: answer.name) == nil, found[answer.name] != nil {
          news.append("the name \"\(answer.name)\" can no longer be resolved: \(reason)")
        }
      }
    }
    refreshList()
    return news
  }

  /// Where the next beacon goes.
  mutating func next() -> ArraySlice<SocketAddress> {
    guard addresses.count > JoinPlaces.maximumPerBeacon else { return addresses[...] }
    if turn >= addresses.count { turn = 0 }
    let end = min(addresses.count, turn + JoinPlaces.maximumPerBeacon)
    defer { turn = end }
    return addresses[turn..<end]
  }

  private mutating func refreshList() {
    let interfaces = (try? NetworkInterface.current()) ?? []
    addresses = []
    var places: [JoinList.Place] = []
    for target in targets.targets {
      let hosts: [SocketAddress] =
        switch target.host {
        case .v4(let address): [SocketAddress(v4: address, port: 0)]
        case .v6(let high, let low): [SocketAddress(high: high, low: low, port: 0)]
        case .name(let name): found[name] ?? []
        }
      for host in hosts {
        for port in target.ports {
          var address = host
          address.port = port
          addresses.append(address)
        }
        // Where nobody in particular is, nobody can be missing; nor at a name's addresses of the other family.
        if host.isMulticast || interfaces.contains(where: { $0.broadcast == host }) { continue }
        if case .name = target.host, !own.reaches(host) { continue }
        var first = PeerAddress(host)
        first = PeerAddress(high: first.high, low: first.low, port: target.ports.lowerBound)
        let isOwn = target.ports.contains(own.port) && own.listens(at: host, interfaces)
        places.append(JoinList.Place(first, lastPort: target.ports.upperBound, isOwn: isOwn))
      }
    }
    let unresolved = targets.names.filter { name in !(found[name] ?? []).contains { own.reaches($0) } }
    list = JoinList(
      places,
      unresolved: unresolved.map { name in
        let reason = found[name] == nil ? failed[name] : "none is reachable from \(own)"
        return UnresolvedName(name: name, reason: reason)
      })
  }
}

extension SocketAddress {
  /// Whether a socket that is bound here can send there: one of IPv4 to IPv4 alone, one of a single IPv6 address to
  /// IPv6 alone.
  fileprivate func reaches(_ other: SocketAddress) -> Bool {
    v4 != nil ? other.v4 != nil : isUnspecified || other.v4 == nil
  }

  /// Whether a socket that is bound here hears what is sent to an address of this machine.
  fileprivate func listens(at other: SocketAddress, _ interfaces: [NetworkInterface]) -> Bool {
    guard isUnspecified else { return number == other.number }
    return other.isLoopback || interfaces.contains { $0.address.number == other.number }
  }

  /// Whether it stands for a group, or for everybody on a network.
  fileprivate var isMulticast: Bool { v4.map { $0 >> 28 == 14 || $0 == .max } ?? (number.high >> 56 == 0xFF) }
}
