internal import Wire

// Decides when to open a connection, and to which address.
extension ClientCore {
  /// Milliseconds until WELCOME. An HTTP upgrade needs another round trip, and a proxy its own connection.
  var greetingTime: UInt64 { usesIngress ? 2000 : 1000 }
  /// Milliseconds until another node is tried at the same time.
  static var nextTime: UInt64 { 200 }
  /// Nodes that are tried at the same time while none answers.
  private static var maximumTried: Int { 4 }
  /// Connections at most. Owners beyond that get their operations through others.
  private static var maximumLinks: Int { 64 }

  /// Opens a connection to any node that may be tried, if none is open. If it isn't answered soon, the next one is
  /// tried at the same time.
  mutating func connectAnywhere(_ now: UInt64) {
    guard firstOpen == nil, !links.contains(where: { now < $0.began + Self.nextTime }) else { return }
    if mayTryAnother { connectElsewhere(now) }
  }

  /// Names that are being looked up don't count: a resolver that hangs mustn't keep the client from known addresses.
  var mayTryAnother: Bool { links.count { $0.greetingDue != .max } < Self.maximumTried }

  /// Opens a connection to another node, whatever it owns: one that has answered last time, if there is any.
  mutating func connectElsewhere(_ now: UInt64) {
    let order = places.indices.map { (next + $0) % places.count }
    let due = order.filter { !places[$0].isUsed && places[$0].notBefore <= now }
    guard let place = due.min(by: { places[$0].failures < places[$1].failures }) else { return }
    connect(place, now)
  }

  /// Opens a connection to a node that owns something, at the address that the cluster has or one of those that the
  /// caller has named. That may be impossible, as from outside a network of containers: then it is tried now and then.
  mutating func connect(to owner: Int, _ now: UInt64) {
    let node = ring.page.nodes[owner]
    ring.notBefore[owner] = .max  // until a connection begins or ends
    guard links.count < Self.maximumLinks, node.isPresent, !links.contains(where: { $0.node == node.id }) else {
      return
    }
    let addresses = node.clientAddresses
    var candidates = places.indices.filter {
      places[$0].node == node.id || addresses.contains(places[$0].address)
        || (places[$0].isGiven && places[$0].node == .none)
    }
    // Of those with the fewest failures the first is chosen, so the advertised address goes to the front.
    if let index = candidates.firstIndex(where: { places[$0].address == node.advertised }) {
      candidates.insert(candidates.remove(at: index), at: 0)
    }
    if !candidates.contains(where: { places[$0].failures == 0 && !(places[$0].mayBeBalancer && places[$0].isUsed) }) {
      spares.lacksOwner = true
    }
    guard !candidates.contains(where: { places[$0].isUsed && places[$0].node == node.id }) else { return }
    let free = candidates.filter { !places[$0].isUsed }
    if let place = free.filter({ places[$0].notBeforeOthers <= now }).min(by: {
      places[$0].failures < places[$1].failures
    }) {
      connect(place, now)
    } else if let time = free.map({ places[$0].notBeforeOthers }).min() {
      ring.notBefore[owner] = time
    }
  }

  private mutating func connect(_ place: Int, _ now: UInt64, isSpare: Bool = false) {
    linkCount += 1
    let (address, attempt) = (places[place].address, places[place].attempts)
    places[place].attempts += 1
    places[place].isUsed = true
    let connection: ClientConnection = ClientConnection(sender: sender, token: token, ingress: IngressAddress(address))
    links.append(
      ClientLink(
        number: linkCount, address: address, connection: connection, began: now, greetingDue: now + greetingTime,
        heard: now, isSpare: isSpare))
    if !isSpare { effects.append(.tell(.connecting(address: address))) }
    effects.append(.connect(link: linkCount, address: address, attempt: attempt))
  }

  // MARK: - Spare connections

  /// Whether connections are open, and all their nodes are cut off.
  private var isStranded: Bool { firstOpen.map { links[$0].health.isCutOff } ?? false }

  /// Whether a spare connection may help: to leave nodes that are cut off, to reach an owner behind a load balancer,
  /// or to return to a load balancer.
  var wantsSpare: Bool {
    guard firstOpen != nil, isStranded || places.contains(where: \.mayBeBalancer) else { return false }
    guard isStranded || spares.lacksOwner || !places.contains(where: { $0.isGiven && $0.isUsed }) else { return false }
    return links.count < Self.maximumLinks && !links.indices.contains { links[$0].isSpare }
  }

  /// Opens a spare connection, if one is wanted.
  mutating func connectSpare(_ now: UInt64) {
    guard wantsSpare else { return }
    let candidates: [Int] = places.indices.filter { places[$0].mayBeBalancer || isStranded && !places[$0].isUsed }
    spares.notBefore = now + delay(spares.misses, most: SpareSchedule.maximumDelay(isUrgent: isStranded))
    (spares.lacksOwner, spares.misses, spares.attempts) = (false, spares.misses + 1, spares.attempts + 1)
    if !candidates.isEmpty { connect(candidates[spares.attempts % candidates.count], now, isSpare: true) }
  }

  /// Decides whether to keep a spare connection whose node has answered.
  mutating func keepsSpare(_ link: Int, to node: NodeID) -> Bool {
    let isReturn: Bool = isConfigured(link) && !links.indices.contains { $0 != link && isConfigured($0) }
    let isNew: Bool = !links.contains { $0.node == node } && (ring.isPresent(node) || !ring.has(node))
    guard isNew || isReturn || firstOpen == nil else { return false }
    links[link].isSpare = false
    if !ring.cutOff.contains(node) { spares.reset() }
    return true
  }

  /// Whether a connection leads to an address that the caller has named.
  func isConfigured(_ link: Int) -> Bool { places.contains { $0.isGiven && $0.address == links[link].address } }
}
