import ServerWire
import Wire

//   set       16 words of 8 bytes, with a bit for each partition
//   rank      generation 4, time 8
//   offer     node 16, condition 1, loaded set, current set, epoch 4, rank, saved until 8
//   step      1 claim: id 16, source, history, base 4; 2 begin: set; 3 mergeMaps: count 1, each map;
//             4 offer: round 4, offer; 5 setObstacle: text; 6 resolve: round 4, four sets, rollbacks;
//             7 keepAbsent: member, details, zone text, directory 8; 8 supersede: clusters
//   clusters  count 1, each id 16, generation 4; if the count has the flag 0x80 (level 4), also last index 8 (0: none)
//   rollbacks count 1, each two ranks
//   recovery  round 4 and, unless 0: set, count 2, each offer, cold start 1, obstacle text, forced 1, base 4,
//             interruptions 2 + n, superseded clusters, rollbacks

extension BeaconWriter {
  private mutating func offer(_ offer: Recovery.Offer) {
    id(offer.node)
    u8(offer.condition.rawValue)
    partitions(offer.loaded)
    partitions(offer.current)
    u32(offer.epoch.rawValue)
    point(offer.rank)
    u64(offer.savedUntil)
  }

  mutating func point(_ rank: SnapshotRank) {
    u32(rank.generation)
    u64(rank.time)
  }

  private mutating func rollbacks(_ rollbacks: [Rollback]) {
    u8(UInt8(rollbacks.count))
    for rollback in rollbacks {
      point(rollback.start)
      point(rollback.end)
    }
  }

  private mutating func clusters(_ clusters: [Recovery.Predecessor]) {
    let hasIndices: Bool = clusters.contains { $0.lastIndex != nil }
    u8(UInt8(clusters.count) | (hasIndices ? 0x80 : 0))
    for predecessor in clusters {
      id(predecessor.cluster)
      u32(predecessor.generation)
      if hasIndices { u64(predecessor.lastIndex?.rawValue ?? 0) }
    }
  }

  mutating func recoveryStep(_ step: Recovery.Step) {
    switch step {
    case .claim(let node, let claimed, let inherited, nil):
      u8(inherited.runs.isEmpty ? 1 : 6)
      id(node)
      source(claimed)
      if !inherited.runs.isEmpty { history(inherited) }
    case .progress(let node, let percent):
      u8(2)
      id(node)
      u8(percent)
    case .finish(let node, let isComplete):
      u8(3)
      id(node)
      u8(isComplete ? 1 : 0)
    case .abandon: u8(4)
    case .release(let node):
      u8(5)
      id(node)
    case .claim(let node, let claimed, let inherited, let base?):
      u8(1)
      id(node)
      source(claimed)
      history(inherited)
      u32(base)
    case .begin(let set):
      u8(2)
      partitions(set)
    case .mergeMaps(let entries):
      u8(3)
      u8(UInt8(entries.count))
      for entry in entries { map(entry) }
    case .offer(let round, let offered):
      u8(4)
      u32(round)
      offer(offered)
    case .setObstacle(let obstacle):
      u8(5)
      text(obstacle)
    case .resolve(let round, let resolution):
      u8(6)
      u32(round)
      for set in [resolution.partitions, resolution.interrupted, resolution.uncertain, resolution.redundant] {
        partitions(set)
      }
      rollbacks(resolution.rollbacks)
    case .keepAbsent(let absent):
      u8(7)
      member(absent)
      details(absent.details)
      text(absent.zone)
      u64(absent.storage.directory)
    case .supersede(let superseded):
      u8(8)
      clusters(superseded)
    }
  }

  private mutating func source(_ source: Recovery.Source) {
    u32(source.rank.generation)
    u64(source.rank.time)
    u64(source.time)
    u8(source.isLossless ? 1 : 0)
    u32(source.logLife)
  }

  /// The fields that exist since level 2.
  mutating func restore(_ recovery: Recovery) {
    u8(recovery.phase.rawValue)
    guard recovery.phase != .unused else { return }
    id(recovery.restorer)
    u8(recovery.percent)
    u8(recovery.isComplete ? 1 : 0)
    u8(recovery.source == nil ? 0 : 1)
    if let claimed: Recovery.Source = recovery.source { source(claimed) }
  }

  mutating func recovery(_ recovery: Recovery) {
    u32(recovery.round)
    guard recovery.round > 0 else { return }
    partitions(recovery.partitions)
    u16(UInt16(recovery.offers.count))
    for offered in recovery.offers { offer(offered) }
    u8(recovery.isColdStart ? 1 : 0)
    text(recovery.obstacle)
    u8(recovery.isForced ? 1 : 0)
    u32(recovery.base)
    block(recovery.interruptions)
    clusters(recovery.superseded)
    rollbacks(recovery.rollbacks)
  }
}

extension BeaconReader {
  private mutating func offer() throws(BeaconError) -> Recovery.Offer {
    let node = try id()
    guard let condition = Recovery.Offer.Condition(rawValue: try u8()) else { throw .malformed }
    var offer = Recovery.Offer(node, condition)
    (offer.loaded, offer.current, offer.epoch) = (try partitions(), try partitions(), Epoch(try u32()))
    (offer.rank, offer.savedUntil) = (try point(), try u64())
    return offer
  }

  mutating func point() throws(BeaconError) -> SnapshotRank {
    SnapshotRank(generation: try u32(), time: try u64())
  }

  private mutating func rollbacks() throws(BeaconError) -> [Rollback] {
    var rollbacks: [Rollback] = []
    for _ in 0..<(try count8(atMost: Rollback.maximumCount)) {
      rollbacks.append(Rollback(start: try point(), end: try point()))
    }
    return rollbacks
  }

  private mutating func clusters() throws(BeaconError) -> [Recovery.Predecessor] {
    var clusters: [Recovery.Predecessor] = []
    let head: UInt8 = try u8()
    let (count, hasIndices): (UInt8, Bool) = (head & 0x7F, head & 0x80 != 0)
    guard count <= Recovery.maximumSuperseded else { throw .malformed }
    for _ in 0..<count {
      let (cluster, generation): (ClusterID, UInt32) = (try id(), try u32())
      let index: UInt64 = hasIndices ? try u64() : 0
      clusters.append(
        Recovery.Predecessor(cluster, generation: generation, lastIndex: index == 0 ? nil : LogIndex(index)))
    }
    guard hasIndices == clusters.contains(where: { $0.lastIndex != nil }) else { throw .malformed }
    return clusters
  }

  mutating func recoveryStep() throws(BeaconError) -> Recovery.Step {
    switch try u8() {
    case 1: return .claim(try id(), try source(), history: try history(), base: try u32())
    case 2: return .begin(try partitions())
    case 3:
      var entries: [MapEntry] = []
      for _ in 0..<(try u8()) { entries.append(try map()) }
      return .mergeMaps(entries)
    case 4: return .offer(round: try u32(), try offer())
    case 5: return .setObstacle(try text())
    case 6:
      var resolution = Recovery.Resolution()
      let round = try u32()
      (resolution.partitions, resolution.interrupted) = (try partitions(), try partitions())
      (resolution.uncertain, resolution.redundant) = (try partitions(), try partitions())
      resolution.rollbacks = try rollbacks()
      return .resolve(round: round, resolution)
    case 7:
      var absent: Member = try member()
      absent.details = try details()
      (absent.zone, absent.storage.directory) = (try text(), try u64())
      return .keepAbsent(absent)
    case 8: return .supersede(try clusters())
    default: throw .malformed
    }
  }

  mutating func restoreStep() throws(BeaconError) -> Recovery.Step {
    switch try u8() {
    case 1: return .claim(try id(), try source())
    case 2: return .progress(try id(), percent: try u8())
    case 3: return .finish(try id(), isComplete: try flag())
    case 4: return .abandon
    case 5: return .release(try id())
    case 6:
      let (node, claimed, inherited) = (try id(), try source(), try history())
      guard !inherited.runs.isEmpty else { throw .malformed }
      return .claim(node, claimed, history: inherited)
    default: throw .malformed
    }
  }

  private mutating func source() throws(BeaconError) -> Recovery.Source {
    let rank = SnapshotRank(generation: try u32(), time: try u64())
    return Recovery.Source(rank: rank, time: try u64(), isLossless: try flag(), logLife: try u32())
  }

  mutating func restore(into recovery: inout Recovery) throws(BeaconError) {
    guard let phase = Recovery.Phase(rawValue: try u8()) else { throw .malformed }
    recovery.phase = phase
    guard phase != .unused else { return }
    (recovery.restorer, recovery.percent, recovery.isComplete) = (try id(), try u8(), try flag())
    recovery.source = try flag() ? try source() : nil
  }

  mutating func recovery(into recovery: inout Recovery) throws(BeaconError) {
    recovery.round = try u32()
    guard recovery.round > 0 else { return }
    recovery.partitions = try partitions()
    for _ in 0..<(try count16(atMost: Topology.maximumMembers)) { recovery.offers.append(try offer()) }
    (recovery.isColdStart, recovery.obstacle, recovery.isForced) = (try flag(), try text(), try flag())
    (recovery.base, recovery.interruptions) = (try u32(), try block())
    guard [0, partitionCount].contains(recovery.interruptions.count) else { throw .malformed }
    recovery.superseded = try clusters()
    recovery.rollbacks = try rollbacks()
  }
}
