import Basics
import ServerWire
import Topology
import Wire

/// How a node without a cluster gets one: it seeks, and then joins a cluster that it hears of, or founds one together
/// with the other seekers.
///
/// One name, one cluster: a node founds none beside one that it hears and that is led, has data, or has another key,
/// and with `--join` only where more than half of all listed nodes take part. Otherwise it waits, and `waiting` says
/// for what.
///
/// Founding must not split nodes that started together, so it is a vote that has to be unanimous. The lowest of a set
/// of seekers that all see each other, unchanged for a while, proposes exactly that set. Each of them promises to one
/// proposal at a time; when all have promised, the cluster is founded. A proposer gives up after `foundingRound`; a
/// promise binds for `promise`, which is so much longer that a promiser can't outlive its proposer's chance (the clocks
/// would have to differ fivefold). So no node is a founder of two clusters knowingly. Whoever isn't in the set joins
/// later. A new attempt has a higher ballot, so that late answers to the earlier one don't count.
///
/// Nodes that can't hear each other may found two clusters; that those notice each other is the business of `Rivals`.
package struct Discovery: Sendable {
  /// A message to a node, or to all (`to` is nil): by broadcast, multicast and to every address an operator named.
  struct Message {
    let to: (id: NodeID, address: PeerAddress)?
    let cluster: ClusterID
    let body: BeaconBody
  }

  private struct Proposal: Sendable {
    let founding: Founding
    let started: UInt64
    var promised: [NodeID]
    var nextSend: UInt64
  }

  let id: NodeID
  let nameHash: UInt64
  private let settings: ClusterSettings
  /// In the order of their ids, at most `ClusterLimits.seekers`.
  private var seekers: [Seeker] = []
  private var set: [NodeID] = []
  private var stableSince: UInt64
  private var ballot: UInt64 = 0
  private var proposal: Proposal?
  /// What this node has promised, and until when.
  private(set) var promise: (founding: Founding, until: UInt64)?
  private(set) var target: Target?
  private var shunned: (cluster: ClusterID, until: UInt64)?
  private var neighbours: Neighbours
  /// Until when silent addresses in `--join` delay a founding.
  private var joinListDeadline: UInt64
  /// Until when this node announces `Stand.givesUp`.
  private var givesUpUntil: UInt64 = 0
  /// Whether an operator has run `kvd recover` at this node.
  private(set) var wasRecovered: Bool = false
  private var watch = JoinWatch()
  /// Nodes of this name that can't be verified.
  var outsiders = Outsiders()
  /// Which snapshot a new cluster would start with.
  package internal(set) var snapshots: StartSurvey
  private var nextHello: UInt64
  private var hellosSent: Int = 0
  /// The first beacons of a node with a data directory follow each other quickly, since it may resume alone after them.
  private static var quickHellos: Int { 4 }
  /// The feature level of a cluster that this node is too old for, and when it was heard last.
  private(set) var outdatedBy: (level: UInt8, heard: UInt64)?
  var clock: StartingTime
  var waiting = WaitStatus()

  var output: [Message] = []
  /// A cluster was founded of which this node is a founder; the owner takes it and ends discovery.
  var founded: (founding: Founding, isProposer: Bool)?
  /// Foundings promised lately, the last one last: one of them may have come to be although its promise has run out.
  private var promised: [Founding] = []

  init(_ id: NodeID, nameHash: UInt64, settings: ClusterSettings, now: UInt64, wall: UInt64 = 0) {
    self.id = id
    self.nameHash = nameHash
    self.settings = settings
    neighbours = Neighbours(timeout: settings.joinTimeout)
    snapshots = StartSurvey(isSizeExplicit: settings.isExpectExplicit)
    joinListDeadline = now + settings.joinListTimeout
    stableSince = now
    nextHello = now
    clock = StartingTime(wall: wall, now: now)
    set = [id]
  }

  /// See `ControlPlane.queues`.
  var queues: [QueueLevel] {
    [
      QueueLevel("seekers", seekers.count, ClusterLimits.seekers),
      QueueLevel("promises", promised.count, ClusterLimits.promises),
    ]
  }

  // MARK: Time

  /// When `tick` wants to be called next.
  var deadline: UInt64 {
    var deadline = nextHello
    if let proposal { deadline = min(deadline, proposal.nextSend) }
    if let target { deadline = min(deadline, target.nextSend) }
    return deadline
  }

  /// Sends the beacons and proposals that are due, and gives up what takes too long.
  mutating func tick(_ now: UInt64, join: Join, _ chance: inout Chance) {
    if now > nextHello + settings.seekerHello, !settings.has(.countsStalls) { discount(stall: now - nextHello, now) }
    if now >= nextHello {
      // Many seekers, or one that has found a cluster, needn't speak so often.
      let interval = settings.seekerHello * (target == nil ? 1 + UInt64(seekers.count / 32) : 4)
      hellosSent += 1
      let isQuick: Bool = hellosSent <= Self.quickHellos && snapshots.offer(now) != nil
      nextHello = now + (isQuick ? interval / 3 : interval) - chance.below(settings.seekerHello / 8)
      output.append(Message(to: nil, cluster: .none, body: .hello(hello(now))))
      // A seeker that is not in this node's `--join` hears it only if it is answered.
      for seeker in seekers
      where !seeker.seen.contains(id) && now >= stableSince + settings.joinTimeout && !watch.list.isEmpty {
        output.append(Message(to: (seeker.id, seeker.address), cluster: .none, body: .hello(hello(now))))
      }
    }
    seekers.removeAll { $0.heard + settings.seekerSilence < now }
    snapshots.tick(now)
    reviewSilentClusters(now)
    if let outdatedBy, outdatedBy.heard + settings.joinTimeout < now { self.outdatedBy = nil }
    if let promise, promise.until <= now { self.promise = nil }
    if let current = target {
      waiting.reason = neighbours.reason(joining: current, now)
      if now >= current.since + settings.joinTimeout, !hasNeighbour(now) {
        // A node that was asleep for so long listens before it founds one.
        (stableSince, target, shunned) = (now, nil, (current.cluster, now + settings.joinTimeout))
      } else if now >= current.nextSend {
        target?.nextSend = now + 2 * settings.seekerHello
        // The leader may not hear what is sent to everybody, and lets nobody in that is too old for its cluster.
        output.append(Message(to: (current.leader, current.address), cluster: .none, body: .hello(hello(now))))
        output.append(Message(to: (current.leader, current.address), cluster: current.cluster, body: .join(join)))
      }
      return
    }
    if hasNeighbour(now) || now < givesUpUntil { stableSince = now } else { pursueFounding(now, &chance) }
  }

  /// Extends the waits for other nodes by the time in which this one did not run, such as a slow start. It sent no
  /// beacons and read none, so the silence does not show that it is alone. After a long stall it listens from the
  /// beginning, since a cluster may have formed meanwhile. Short stalls only pause it, so a busy node still finishes.
  private mutating func discount(stall: UInt64, _ now: UInt64) {
    if stableSince < now { stableSince = stall > settings.seekerSilence ? now : min(stableSince + stall, now) }
    snapshots.discount(stall: stall, now)
    neighbours.dataHolders.discount(stall: stall)
    if now - stall < joinListDeadline { joinListDeadline += stall }
  }

  mutating func restartListening(_ now: UInt64) {
    (stableSince, nextHello, joinListDeadline) = (now, now, now + settings.joinListTimeout)
    snapshots.discount(stall: now, now)
  }

  private func hello(_ now: UInt64) -> Hello {
    let stand: Stand =
      hasNeighbour(now) ? .hasNeighbour : now < givesUpUntil ? .givesUp : waiting.reason == nil ? .free : .heldUp
    var notes: HelloNotes = HelloNotes(level: settings.level, offer: snapshots.offer(now))
    if let own: TimeEstimate = clock.own {
      (notes.time, notes.timeRank, notes.savedUntil) = (own.time(now), own.rank, own.savedUntil)
    }
    return Hello(
      nameHash: nameHash, isMember: false, isWritten: false, expect: UInt8(clamping: settings.expect),
      size: stand.rawValue, index: LogIndex(0), leader: .none, leaderAddress: .none,
      seen: seekers.prefix(Founder.maximumCount).map(\.id), notes: notes)
  }

  /// The time of a cluster that is founded now, in milliseconds since 1970.
  func time(_ now: UInt64) -> UInt64 { estimate(now)?.time(now) ?? clock.machineTime(now) }

  private func estimate(_ now: UInt64) -> TimeEstimate? {
    TimeEstimate.combine(([clock.own] + seekers.map(\.estimate)).compactMap(\.self), now: now)
  }

  // MARK: Neighbours

  private func hasNeighbour(_ now: UInt64) -> Bool { neighbours.forbidsFounding(now) }

  private mutating func reviewSilentClusters(_ now: UInt64) {
    neighbours.dataHolders.expire(now)
    guard let holder = neighbours.silentHolder(now) else { return }
    waiting.reason = .silentMembers(holder.cluster, holder.address)
    if snapshots.supersedes(holder.cluster, isLed: false, now) || seekers.contains(where: { $0.stand == .givesUp }) {
      neighbours.forget(holder.cluster, deadline: now)
    }
  }

  /// An operator gives up the silent cluster or the files that this node waits for, and the missing nodes.
  mutating func stopWaiting(_ now: UInt64) {
    wasRecovered = true
    guard let holder = neighbours.silentHolder(now) else { return snapshots.force() }
    neighbours.forget(holder.cluster, deadline: now)
    (givesUpUntil, waiting.reason) = (now + settings.seekerSilence, nil)
  }

  /// Takes a member's beacon. A cluster without a leader and without data dissolves if others found one, so it counts
  /// only if it would not admit this node.
  private mutating func noteNeighbour(
    _ hello: Hello, _ from: NodeID, _ address: PeerAddress, _ cluster: ClusterID, _ now: UInt64
  ) {
    let (isLed, hasData) = claims(hello)
    guard isLed || hasData || hello.notes.clusterLevel > settings.level else { return }
    neighbours.note(cluster, at: address, isLed: isLed, now)
    guard hasData else { return }
    let timeout: UInt64 = hello.notes.isLeaving ? settings.evictAfter : max(settings.evictAfter, settings.abandonAfter)
    neighbours.dataHolders.note(from, of: cluster, at: address, until: now + timeout)
  }

  /// What forbids to found a cluster beside a member's: that it is led, and that it has data.
  private func claims(_ hello: Hello) -> (isLed: Bool, hasData: Bool) {
    (
      hello.leader != .none && !settings.has(.foundsBesides),
      hello.isWritten && !settings.has(.foundsBesides) && !settings.has(.foundsBesideData)
    )
  }

  /// Takes what `--join` stands for now. Where others may be is asked first, so a founding waits for their answers.
  mutating func update(_ list: JoinList, _ now: UInt64) {
    neighbours.dataHolders.update(from: watch.list, to: list)
    if watch.update(list) { stableSince = max(stableSince, now) }
  }

  /// Takes the node's own beacon, which came back to it.
  mutating func heardItself(at address: PeerAddress) {
    watch.noteOwn(address)
    neighbours.dataHolders.note(sender: id, at: address)
  }

  // MARK: Founding

  /// Seekers that all see each other and this node, lowest first; greedily, since a largest such set isn't needed.
  private func mutual() -> [NodeID] {
    var set = [id]
    for seeker in seekers where set.count < Founder.maximumCount {
      let isMutual = set.allSatisfy { other in
        seeker.seen.contains(other)
          && (other == id || seekers.contains { $0.id == other && $0.seen.contains(seeker.id) })
      }
      if isMutual { set.append(seeker.id) }
    }
    return set.sorted()
  }

  private mutating func pursueFounding(_ now: UInt64, _ chance: inout Chance) {
    let mutual = mutual()
    if mutual != set { (set, stableSince) = (mutual, now) }
    if let proposal { return pursue(proposal, now, &chance) }
    waiting.reason = obstacle(now)
    guard waiting.reason == nil, promise == nil, now >= stableSince + patience(now) else { return }
    // Nodes of lower ids go first, but for those that wait for something which this one needn't: they join later.
    let members = set.filter { $0 >= id }
    let isFirst = !seekers.contains { $0.id < id && $0.stand == .free && set.contains($0.id) }
    guard isFirst, members.count == set.count || hasMajority(members, now) else {
      if now >= stableSince + settings.joinTimeout {
        waiting.reason = seekers.first { $0.id == set[0] }.map { .turn($0.address) }
      }
      return
    }
    ballot += 1
    clock.proposed = estimate(now)
    let cluster = foundingID(members, now, &chance)
    let founders = members.map { member in
      Founder(id: member, address: seekers.first { $0.id == member }?.address ?? .none)
    }
    let founding = Founding(
      ballot: ballot, cluster: cluster, copies: settings.copies, founders: founders)
    promise = (founding, now + settings.promise)
    proposal = Proposal(founding: founding, started: now, promised: [id], nextSend: now)
    pursue(proposal!, now, &chance)
  }

  /// An id for a cluster of these founders, which begins with their lowest feature level.
  private func foundingID(_ founders: [NodeID], _ now: UInt64, _ chance: inout Chance) -> ClusterID {
    let drawn = chance.drawID()
    let level = seekers.reduce(settings.level) { founders.contains($1.id) ? min($0, $1.level) : $0 }
    guard level > 0 else { return ClusterID(high: drawn.high, low: drawn.low) }
    let restores = snapshots.best > .none && level >= Feature.restarts.level
    return ClusterID(level: level, wall: time(now), random: drawn, restores: restores)
  }

  /// What must change before this node founds a cluster, if anything.
  private mutating func obstacle(_ now: UInt64) -> Waiting? {
    if seekers.isEmpty, let address = outsiders.member(now), !settings.has(.foundsBesides) {
      stableSince = now
      return .key(address)
    }
    if let other = seekers.first(where: { $0.stand == .hasNeighbour && set.contains($0.id) }) {
      return .hearsay(other.address)
    }
    if let obstacle = snapshots.obstacle(now) { return obstacle }
    if !watch.list.unresolved.isEmpty, !ignoresMissingNodes { return .names(watch.list.unresolved) }
    if !hasMajority(set, now) {
      let since = now - min(now, settings.seekerSilence)
      return .addresses(
        heard: watch.count(since: since, where: isCounted(set)), of: watch.count,
        silent: watch.silent(since: since, where: isCounted(set)))
    }
    let expect = seekers.reduce(UInt8(clamping: settings.expect)) { max($0, set.contains($1.id) ? $1.expect : 0) }
    let isEnough = set.count >= expect || set.count > expect / 2 && snapshots.continues(expecting: expect, now)
    guard isEnough || ignoresMissingNodes else { return .nodes(heard: set.count, of: Int(expect)) }
    guard now < joinListDeadline, !settings.has(.foundsInMinority) else { return nil }
    return snapshots.obstacle(now, silent: watch.silent(since: 0) { $0 != .none })
  }

  /// Whether these founders are at more than half of the addresses that `--join` lists and this node's own. Two
  /// foundings with the same list have a founder in common then, who promises to one of them.
  private func hasMajority(_ founders: [NodeID], _ now: UInt64) -> Bool {
    if watch.list.isEmpty || ignoresMissingNodes || settings.has(.foundsInMinority) { return true }
    let since = now - min(now, settings.seekerSilence)
    return 2 * watch.count(since: since, where: isCounted(founders)) > watch.count
  }

  /// Whether a node that is heard counts: one of the founders, or anyone where there is no room for more founders.
  private func isCounted(_ founders: [NodeID]) -> (NodeID) -> Bool {
    let isFull = founders.count == Founder.maximumCount
    return { isFull || founders.contains($0) }
  }

  /// How long the set must not have changed. While others are heard that don't hear this node, all may still be
  /// settling, and those of lower ids go first; but they may never hear it.
  private func patience(_ now: UInt64) -> UInt64 {
    if seekers.isEmpty, hellosSent > Self.quickHellos, snapshots.resumesAlone { return settings.seekerHello * 3 / 4 }
    if seekers.isEmpty { return settings.settle * (outsiders.precede(now) ? 2 : 1) }
    let isLowest = id < seekers[0].id
    let isWhole = set.count == seekers.count + 1 || (isLowest && set.count == Founder.maximumCount)
    return settings.settle * (isWhole ? 1 : isLowest ? 3 : 6)
  }

  private mutating func pursue(_ current: Proposal, _ now: UInt64, _ chance: inout Chance) {
    if current.promised.count == current.founding.founders.count {
      proposal = nil
      founded = (current.founding, true)
      tell(current.founding, .founded(current.founding))
    } else if now >= current.started + settings.foundingRound {
      abandon(now, &chance)
    } else if now >= current.nextSend {
      proposal?.nextSend = now + settings.seekerHello
      tell(current.founding, .propose(current.founding), except: current.promised)
    }
  }

  /// Gives the proposal up for good, and waits for a time left to chance.
  private mutating func abandon(_ now: UInt64, _ chance: inout Chance) {
    guard let given = proposal?.founding else { return }
    (proposal, promise, stableSince) = (nil, nil, now + chance.below(settings.settle))
    tell(given, .abandon(FoundingReply(ballot: given.ballot, cluster: given.cluster)))
  }

  private mutating func tell(_ founding: Founding, _ body: BeaconBody, except: [NodeID] = []) {
    for founder in founding.founders where founder.id != id && !except.contains(founder.id) {
      output.append(Message(to: (founder.id, founder.address), cluster: .none, body: body))
    }
  }

  /// Takes a proposal: promises if it is free to.
  mutating func receive(
    propose founding: Founding, from: NodeID, _ address: PeerAddress, _ now: UInt64, _ chance: inout Chance
  ) {
    guard founding.founders.first?.id == from, founding.founders.contains(where: { $0.id == id }) else { return }
    // Of two that propose to each other, the lower goes on.
    if proposal != nil, from < id { abandon(now, &chance) }
    let reply = FoundingReply(ballot: founding.ballot, cluster: founding.cluster)
    let isRepeated = promise?.founding == founding
    let isNext =
      promise.map { $0.until <= now || ($0.founding.founders[0].id == from && $0.founding.ballot < founding.ballot) }
      ?? true
    guard target == nil, proposal == nil, neighbours.dataHolders.latest == nil,
      isRepeated || isNext || settings.has(.promisesTwice)
    else {
      return output.append(Message(to: (from, address), cluster: .none, body: .decline(reply)))
    }
    if !isRepeated {
      if promised.count == ClusterLimits.promises { promised.removeFirst() }
      promised.append(founding)
    }
    promise = (founding, now + settings.promise)
    output.append(Message(to: (from, address), cluster: .none, body: .promise(reply)))
  }

  /// Takes a promise; the last one founds the cluster, if it isn't too late.
  mutating func receive(promise reply: FoundingReply, from: NodeID, _ now: UInt64, _ chance: inout Chance) {
    guard let current = proposal, current.founding.cluster == reply.cluster, current.founding.ballot == reply.ballot,
      current.founding.founders.contains(where: { $0.id == from }), !current.promised.contains(from)
    else { return }
    guard now < current.started + settings.foundingRound else { return abandon(now, &chance) }
    proposal!.promised.append(from)
    pursue(proposal!, now, &chance)
  }

  /// Takes a refusal: a later attempt may do better.
  mutating func receive(decline reply: FoundingReply, _ now: UInt64, _ chance: inout Chance) {
    if proposal?.founding.cluster == reply.cluster { abandon(now, &chance) }
  }

  /// Takes the proposer's word that it has given up.
  mutating func receive(abandon reply: FoundingReply, from: NodeID) {
    if let promise, promise.founding.cluster == reply.cluster, promise.founding.founders[0].id == from {
      self.promise = nil
    }
  }

  /// Takes the news of a founded cluster. Only its proposer says so, and only to its founders.
  mutating func receive(founded founding: Founding, from: NodeID) {
    guard founding.founders[0].id == from, founding.founders.contains(where: { $0.id == id }), target == nil else {
      return
    }
    if let promise, promise.founding.cluster != founding.cluster { return }
    founded = (founding, false)
  }

  /// A datagram of the cluster that this node has promised to found: it is founded.
  mutating func heard(cluster: ClusterID) {
    guard proposal == nil, promise == nil || promise!.founding.cluster == cluster else { return }
    if let founding = promised.last(where: { $0.cluster == cluster }) { founded = (founding, false) }
  }

  // MARK: Hearing others

  /// Takes a beacon: another seeker's, or a member's, whose cluster is then to be joined and none founded.
  mutating func receive(
    hello: Hello, from: NodeID, _ address: PeerAddress, cluster: ClusterID, _ now: UInt64, _ chance: inout Chance
  ) {
    watch.note(from, address, now)
    neighbours.dataHolders.note(sender: from, at: address)
    guard hello.isMember else { return note(hello, from, address, now) }
    guard cluster != .none else { return }
    if hello.notes.clusterLevel > settings.level {
      // It would not be let in.
      noteNeighbour(hello, from, address, cluster, now)
      outdatedBy = (hello.notes.clusterLevel, now)
      return
    }
    if snapshots.supersedes(cluster, isLed: hello.leader != .none, now) {
      if target?.cluster == cluster { target = nil }
      neighbours.forget(cluster, deadline: now + 2 * settings.memberHello)
      return
    }
    noteNeighbour(hello, from, address, cluster, now)
    seekers.removeAll { $0.id == from }
    heard(cluster: cluster)
    // A promise to another cluster is waited for.
    if founded != nil || (promise != nil && proposal == nil) { return }
    if let objection = snapshots.obstacle(toJoining: cluster, hello, from: address, now) {
      if proposal != nil { abandon(now, &chance) }
      if target?.cluster ?? cluster == cluster { (target, waiting.reason) = (nil, objection) }
      // The operator chooses this node's data by stopping that cluster.
      if case .otherCluster = objection { neighbours.dataHolders.forget(cluster) }
      return
    }
    if !hello.isWritten, let holder = neighbours.dataHolders.latest, holder.cluster != cluster { return }
    let isLed = hello.leader != .none
    if let shunned, shunned.cluster == cluster, now < shunned.until, claims(hello) == (false, false) { return }
    if proposal != nil { abandon(now, &chance) }
    let leader = isLed ? hello.leader : from
    let leaderAddress = leader == from ? address : hello.leaderAddress
    let seniority: Seniority = Seniority(cluster, hello, time: time(now))
    // A cluster gives way to a senior one, and to any other if it can't admit this node or hasn't for long.
    if let target, target.cluster != cluster, isLed,
      !target.isLed || seniority.outranks(target.seniority) || now >= target.since + settings.joinTimeout
    {
      self.target = nil
    }
    if target == nil {
      target = Target(
        cluster: cluster, leader: leader, address: leaderAddress, isLed: isLed, since: now, nextSend: now,
        seniority: seniority)
    } else if target?.cluster == cluster, isLed {
      if target?.leader != leader { target?.nextSend = now }
      target?.leader = leader
      target?.address = leaderAddress
      target?.isLed = true
    }
    if let known = target, known.cluster == cluster { target?.level = max(known.level, hello.notes.clusterLevel) }
  }

  private mutating func note(_ hello: Hello, _ from: NodeID, _ address: PeerAddress, _ now: UInt64) {
    snapshots.note(hello.notes.offer, from: from, address, now)
    let seeker = Seeker(
      id: from, address: address, heard: now, expect: hello.expect, seen: hello.seen, level: hello.notes.level,
      stand: Stand(rawValue: hello.size) ?? .free, estimate: TimeEstimate(hello.notes, now: now))
    if let place = seekers.firstIndex(where: { $0.id >= from }) {
      if seekers[place].id == from { seekers[place] = seeker } else { seekers.insert(seeker, at: place) }
    } else {
      seekers.append(seeker)
    }
    // A new seeker may be one that will be heard by all: let it settle, and tell it soon that it was heard.
    if seekers.count > ClusterLimits.seekers { seekers.removeLast() }
  }
}
