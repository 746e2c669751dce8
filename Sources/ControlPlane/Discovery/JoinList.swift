import Topology
import Wire

/// What `--join` stands for at the moment. The process looks names up and tells the control plane; see `Discovery`.
package struct JoinList: Equatable, Sendable {
  /// An address where a node may be.
  package struct Place: Equatable, Sendable {
    /// The address, its port the first one.
    package let address: PeerAddress
    /// The last port. A range is a search space: it counts once, whoever is found in it.
    package let lastPort: UInt16
    /// Whether this node itself listens there.
    package internal(set) var isOwn: Bool

    package init(_ address: PeerAddress, lastPort: UInt16? = nil, isOwn: Bool) {
      self.address = address
      self.lastPort = max(lastPort ?? address.port, address.port)
      self.isOwn = isOwn
    }

    /// Whether what comes from this address comes from here.
    func holds(_ other: PeerAddress) -> Bool { holds(other, lastPort: other.port) }

    fileprivate func holds(_ other: PeerAddress, lastPort last: UInt16) -> Bool {
      other.low == address.low && other.high == address.high && address.port <= other.port && last <= lastPort
    }
  }

  /// In the order of their addresses, none within another.
  package private(set) var places: [Place] = []
  /// In the order in which the operator named them.
  package private(set) var unresolved: [UnresolvedName] = []

  /// No `--join`.
  package init() {}

  /// What the operator's places stand for; name servers give theirs in any order.
  package init(_ places: [Place], unresolved: [UnresolvedName] = []) {
    for place in places.sorted(by: { ($0.address, $1.lastPort) < ($1.address, $0.lastPort) }) {
      if let last = self.places.last, last.holds(place.address, lastPort: place.lastPort) { continue }
      self.places.append(place)
    }
    self.unresolved = unresolved
  }

  /// Whether the operator named no place at all.
  package var isEmpty: Bool { places.isEmpty && unresolved.isEmpty }

  /// Marks the place where this node heard itself.
  mutating func noteOwn(_ address: PeerAddress) {
    for index in places.indices where places[index].holds(address) { places[index].isOwn = true }
  }
}

/// Which of the listed places are heard: half of what decides whether a node with `--join` may found a cluster.
struct JoinWatch: Sendable {
  private(set) var list = JoinList()
  /// Who was heard last at each place, and when.
  private var heard: [(id: NodeID, time: UInt64)] = []

  /// Takes what `--join` stands for now; returns whether places were added where others may be.
  mutating func update(_ new: JoinList) -> Bool {
    var new = new
    var heard = [(id: NodeID, time: UInt64)](repeating: (.none, 0), count: new.places.count)
    var hasMore = false
    for index in new.places.indices {
      let place = new.places[index]
      if let old = list.places.firstIndex(where: { $0.address == place.address && $0.lastPort == place.lastPort }) {
        heard[index] = self.heard[old]
        if list.places[old].isOwn { new.noteOwn(place.address) }
      } else if !place.isOwn {
        hasMore = true
      }
    }
    (list, self.heard) = (new, heard)
    return hasMore
  }

  /// Notes that a node was heard.
  mutating func note(_ id: NodeID, _ address: PeerAddress, _ now: UInt64) {
    for index in list.places.indices where list.places[index].holds(address) { heard[index] = (id, now) }
  }

  /// Notes that this node heard itself.
  mutating func noteOwn(_ address: PeerAddress) { list.noteOwn(address) }

  /// How many addresses there are: the listed ones and this node's own, which counts once.
  var count: Int { 1 + list.places.count { !$0.isOwn } }

  /// How many of them are heard, this node's own among them, at which one of these nodes is.
  func count(since time: UInt64, where isMeant: (NodeID) -> Bool) -> Int {
    1 + list.places.indices.count { !list.places[$0].isOwn && heard[$0].time >= time && isMeant(heard[$0].id) }
  }

  /// The first few of the others.
  func silent(since time: UInt64, where isMeant: (NodeID) -> Bool) -> [PeerAddress] {
    list.places.indices.filter {
      !list.places[$0].isOwn && (heard[$0].time < time || !isMeant(heard[$0].id))
    }.prefix(3).map { list.places[$0].address }
  }
}
