import ServerWire
import Wire

// The bytes of commands and snapshots. Integers are little-endian; a list is its count and its items.
//
//   member      id 16, peer 18, http 18, weight 2, state 1, name 1 + n
//   slots       count 1, then 2 each
//   command     kind 1, then by kind:
//     1 addMember     member
//     2 setState      id 16, state 1
//     3 removeMember  id 16
//     4 place         count 2; partition 2, slots
//     5 fence         count 2; partition 2
//     6 activate      count 2; partition 2, epoch 4, owner 2, rf 1, loss 1, slots
//     7 resize        count 2; partition 2, epoch 4, version 4, rf 1, slots
//     8 markWritten   nothing
//     9 dissolve      cluster 16
//    10 choose        count 2; partition 2, epoch 4, candidate 2
//    11 handOver      count 2; partition 2, epoch 4, version 4, successor 2
//    12 setMap        map
//    13 setLevel      level 1
//    14 describe      id 16, details
//    15 setCopies     copies 1
//    16 skipEpochs    count 4
//    17 raiseEpochs   epoch 4
//    18 restore       1 claim: id 16, source; 2 progress: id 16, percent 1; 3 finish: id 16, complete 1; 4 abandon;
//                     5 release: id 16; 6 claim: id 16, source, history (not empty)
//    19 setStorage    id 16, storage
//    20 describe      id 16, details, zone 1 + n (not empty)
//    21 describe      id 16, details, zone 1 + n, advertised (not both empty)
//    22 skipEpochs    count 4, time 8
//    23 recover       step; see `Recovery+Bytes.swift`
//    24 setFloor      floor 1
//    25 requestLeave  id 16
//    26 survey        count 2; partition 2
//    27 disks         step; see `DiskLayout+Bytes.swift`
//    28 exclude       count 2; id 16
//   history     see `BeaconWriter.history`
//   advertised  http 1 + n, binary 1 + n
//   source      generation 4, rank's time 8, time 8, lossless 1
//   storage     directory 8, final snapshot 1 (with 0x80 if it is journaled, 0x40 if it was sealed; level 3)
//   restore     phase 1 and, unless 0: restorer 16, percent 1, complete 1, present 1 and, if 1, source
//   details     memory 4, replicas 1, version 1 + n; if bit 30 of memory is set (level 3): journal 16
//   map         name 1 + n, replicas 2, mode 1, time to live 8, history 8, version 8
//   snapshot    version 1 (1 more than the level), cluster 16, copies 1, index 8, version 8, written at 8,
//               dissolved 16 (zero: no), voters: count 1, 16 each; members: count 2, each present 1 and, if 1, member;
//               partitions: 1024 of epoch 4, version 4, active 1, rf 1, owner 2 (0xFFFF: none), candidate 2 (likewise),
//               fencedAt 8, losses 2, lostBefore 4, replicas slots, synced slots; maps: count 2, each map;
//               from version 2 on: level 1, and of each member details
//               from version 3 on: of each member storage, and restore
//               if the version's top bit is set (level 2, and some member has a zone): of each member zone 1 + n
//               if its bit 0x40 is set (level 3, and some member advertises an address): of each member advertised
//               from level 3 on: history, remnants 4, recovery
//               from level 4 on: floor 1; of each member flags 1 (1: leaving while down, 2: excluded); count 2, and for
//               each partition that has either, in order: partition 2, survey epoch 4, eligible slots; disk layout

extension BeaconWriter {
  mutating func member(_ member: Member) {
    id(member.id)
    address(member.peer)
    address(member.http)
    u16(member.weight)
    u8(member.state.rawValue)
    text(member.name)
  }

  mutating func details(_ details: TopologyCommand.Details) {
    // The top bit says whether it evicts: no node has so many MiB.
    u32(details.memory & ~(3 << 30) | (details.evicts ? 1 << 31 : 0) | (details.journal == .none ? 0 : 1 << 30))
    u8(details.replicas)
    text(details.version)
    if details.journal != .none { id(details.journal) }
  }

  mutating func slots(_ slots: SlotList) {
    u8(UInt8(slots.count))
    u16s(slots.count) { slots[$0] }
  }
}

extension BeaconReader {
  fileprivate mutating func memberState() throws(BeaconError) -> MemberState {
    guard let state = MemberState(rawValue: try u8()) else { throw .malformed }
    return state
  }

  mutating func member() throws(BeaconError) -> Member {
    let id = try id()
    let peer = try address()
    let http = try address()
    let weight = try u16()
    let state = try memberState()
    return Member(id: id, name: try text(), peer: peer, http: http, weight: weight, state: state)
  }

  mutating func details() throws(BeaconError) -> TopologyCommand.Details {
    let (memory, replicas, version) = (try u32(), try u8(), try text())
    let journal: NodeID? = memory >> 30 & 1 == 0 ? nil : try id()
    guard journal != NodeID.none else { throw .malformed }
    return TopologyCommand.Details(
      memory: memory & ~(3 << 30), replicas: replicas, version: version, evicts: memory >> 31 != 0,
      journal: journal ?? .none)
  }

  /// A list of slots; one that is longer than any may be is malformed.
  mutating func slots() throws(BeaconError) -> SlotList {
    SlotList(littleEndian: try take(2 * (try count8(atMost: SlotList.capacity))))
  }

  mutating func partition() throws(BeaconError) -> PartitionID {
    let partition = try u16()
    guard partition < partitionCount else { throw .malformed }
    return PartitionID(partition)
  }
}

extension TopologyCommand {
  /// The bytes of this command. A list must have at most 65535 items.
  package func encoded() -> [UInt8] {
    var writer = BeaconWriter(capacity: 64)
    switch self {
    case .addMember(let member):
      writer.u8(1)
      writer.member(member)
    case .setState(let id, let state):
      writer.u8(2)
      writer.id(id)
      writer.u8(state.rawValue)
    case .removeMember(let id):
      writer.u8(3)
      writer.id(id)
    case .setMap(let entry):
      writer.u8(12)
      writer.map(entry)
    case .setFloor(let floor):
      writer.u8(24)
      writer.u8(floor)
    case .requestLeave(let id):
      writer.u8(25)
      writer.id(id)
    case .exclude(let ids):
      writer.u8(28)
      writer.u16(UInt16(ids.count))
      for id in ids { writer.id(id) }
    case .place, .fence, .survey, .activate, .resize, .choose, .handOver:
      encodeList(to: &writer)
    case .markWritten:
      writer.u8(8)
    case .dissolve(let cluster):
      writer.u8(9)
      writer.id(cluster)
    case .setLevel(let level):
      writer.u8(13)
      writer.u8(level)
    case .setCopies(let copies):
      writer.u8(15)
      writer.u8(copies)
    case .skipEpochs(let count, let time):
      writer.u8(time == nil ? 16 : 22)
      writer.u32(count)
      if let time { writer.u64(time) }
    case .raiseEpochs(let epoch):
      writer.u8(17)
      writer.u32(epoch.rawValue)
    case .recover(let step):
      writer.u8(step.needsJournals ? 23 : 18)
      writer.recoveryStep(step)
    case .disks(let step):
      writer.u8(27)
      writer.diskStep(step)
    case .setStorage(let id, let storage):
      writer.u8(19)
      writer.id(id)
      writer.storage(storage)
    case .describe(let id, let details):
      writer.u8(!details.advertised.isEmpty ? 21 : details.zone.isEmpty ? 14 : 20)
      writer.id(id)
      writer.details(details)
      if !details.zone.isEmpty || !details.advertised.isEmpty { writer.text(details.zone) }
      if !details.advertised.isEmpty { writer.advertised(details.advertised) }
    }
    return writer.bytes
  }

  private func encodeList(to writer: inout BeaconWriter) {
    func list<Item>(_ kind: UInt8, _ items: [Item], _ write: (Item) -> Void) {
      writer.u8(kind)
      writer.u16(UInt16(items.count))
      items.forEach(write)
    }
    func head(_ partition: PartitionID, _ epoch: Epoch) {
      writer.u16(partition.rawValue)
      writer.u32(epoch.rawValue)
    }
    switch self {
    case .place(let items):
      list(4, items) { item in
        writer.u16(item.partition.rawValue)
        writer.slots(item.replicas)
      }
    case .fence(let items): list(5, items) { writer.u16($0.rawValue) }
    case .survey(let items): list(26, items) { writer.u16($0.rawValue) }
    case .activate(let items):
      list(6, items) { item in
        head(item.partition, item.epoch)
        writer.u16(item.owner)
        writer.u8(item.replicationFactor)
        writer.u8(item.isLoss ? 1 : 0)
        writer.slots(item.synced)
      }
    case .resize(let items):
      list(7, items) { item in
        head(item.partition, item.epoch)
        writer.u32(item.version)
        writer.u8(item.replicationFactor)
        writer.slots(item.synced)
      }
    case .choose(let items):
      list(10, items) { item in
        head(item.partition, item.epoch)
        writer.u16(item.candidate)
      }
    case .handOver(let items):
      list(11, items) { item in
        head(item.partition, item.epoch)
        writer.u32(item.version)
        writer.u16(item.successor)
      }
    default: preconditionFailure("not a list")
    }
  }

  /// Reads a command; the whole of `bytes` must be one.
  package init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      switch try reader.u8() {
      case 1: return .addMember(try reader.member())
      case 2:
        let id = try reader.id()
        return .setState(id, try reader.memberState())
      case 3: return .removeMember(try reader.id())
      case 8: return .markWritten
      case 9: return .dissolve(try reader.id())
      case 12: return .setMap(try reader.map())
      case 13: return .setLevel(try reader.u8())
      case 14:
        let id = try reader.id()
        return .describe(id, try reader.details())
      case 15: return .setCopies(try reader.u8())
      case 16: return .skipEpochs(try reader.u32())
      case 22: return .skipEpochs(try reader.u32(), since: try reader.u64())
      case 17: return .raiseEpochs(Epoch(try reader.u32()))
      case 18: return .recover(try reader.restoreStep())
      case 23: return .recover(try reader.recoveryStep())
      case 24: return .setFloor(try reader.u8())
      case 25: return .requestLeave(try reader.id())
      case 28:
        var ids: [NodeID] = []
        for _ in 0..<(try reader.count16(atMost: Self.maximumExclusions)) { ids.append(try reader.id()) }
        return .exclude(ids)
      case 27: return .disks(try reader.diskStep())
      case 19: return .setStorage(try reader.id(), try reader.storage())
      case let kind where kind == 20 || kind == 21:
        let id = try reader.id()
        var details = try reader.details()
        details.zone = try reader.text()
        if kind == 21 { details.advertised = try reader.advertised() }
        guard kind == 21 ? !details.advertised.isEmpty : !details.zone.isEmpty else { throw .malformed }
        return .describe(id, details)
      case let kind: return try TopologyCommand.list(kind, &reader)
      }
    }
  }

  private static func list(_ kind: UInt8, _ reader: inout BeaconReader) throws(BeaconError) -> TopologyCommand {
    let count = try reader.count16(atMost: partitionCount)
    switch kind {
    case 4:
      return .place(
        try items(count) { () throws(BeaconError) in
          let partition = try reader.partition()
          return Placement(partition: partition, replicas: try reader.slots())
        })
    case 5: return .fence(try items(count) { () throws(BeaconError) in try reader.partition() })
    case 26: return .survey(try items(count) { () throws(BeaconError) in try reader.partition() })
    case 6:
      return .activate(
        try items(count) { () throws(BeaconError) in
          let (partition, epoch) = (try reader.partition(), Epoch(try reader.u32()))
          let (owner, factor, isLoss) = (try reader.u16(), try reader.u8(), try reader.flag())
          return Activation(
            partition: partition, epoch: epoch, owner: owner, replicationFactor: factor, isLoss: isLoss,
            synced: try reader.slots())
        })
    case 7:
      return .resize(
        try items(count) { () throws(BeaconError) in
          let (partition, epoch) = (try reader.partition(), Epoch(try reader.u32()))
          let (version, factor) = (try reader.u32(), try reader.u8())
          return Resize(
            partition: partition, epoch: epoch, version: version, replicationFactor: factor, synced: try reader.slots())
        })
    case 10:
      return .choose(
        try items(count) { () throws(BeaconError) in
          let (partition, epoch) = (try reader.partition(), Epoch(try reader.u32()))
          return Choice(partition: partition, epoch: epoch, candidate: try reader.u16())
        })
    case 11:
      return .handOver(
        try items(count) { () throws(BeaconError) in
          let (partition, epoch) = (try reader.partition(), Epoch(try reader.u32()))
          let version = try reader.u32()
          return HandOver(partition: partition, epoch: epoch, version: version, successor: try reader.u16())
        })
    default: throw .kind
    }
  }

  private static func items<Item>(
    _ count: Int, _ read: () throws(BeaconError) -> Item
  ) throws(BeaconError) -> [Item] {
    var items: [Item] = []
    items.reserveCapacity(count)
    for _ in 0..<count { items.append(try read()) }
    return items
  }
}

/// Reads a value that takes all of the bytes.
package func decode<Value>(
  _ bytes: [UInt8], _ read: (inout BeaconReader) throws(BeaconError) -> Value
) throws(BeaconError) -> Value {
  let result = bytes.withUnsafeBytes { buffer -> Result<Value, BeaconError> in
    var reader = BeaconReader(buffer)
    do throws(BeaconError) {
      let value = try read(&reader)
      try reader.finish()
      return .success(value)
    } catch { return .failure(error) }
  }
  return try result.get()
}
