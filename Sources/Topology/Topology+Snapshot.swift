import ServerWire
import Wire

// Encodes and decodes the whole topology. `Topology+Bytes.swift` describes the layout.

extension PartitionEntry {
  /// Bytes that it takes in a snapshot at most.
  fileprivate static let maximumBytes = 30 + 2 * (1 + 2 * SlotList.capacity)

  /// Writes what a snapshot has of it; returns how many bytes that are.
  fileprivate func write(to place: UnsafeMutableRawPointer, isMutated: Bool) -> Int {
    var count = 0
    func word<Word: FixedWidthInteger>(_ value: Word) {
      place.storeBytes(of: value.littleEndian, toByteOffset: count, as: Word.self)
      count += MemoryLayout<Word>.size
    }
    word(epoch.rawValue)
    word(version)
    word(isActive ? 1 : 0 as UInt8)
    word(replicationFactor)
    word(owner ?? Topology.noOwner)
    word(candidate ?? Topology.noOwner)
    word(isMutated ? 0 : fencedAt.rawValue)
    word(losses)
    word(lostBefore.rawValue)
    word(UInt8(replicas.count))
    for slot in replicas { word(slot) }
    word(UInt8(synced.count))
    for slot in synced { word(slot) }
    return count
  }
}

extension Topology {
  fileprivate static let noOwner = MemberSlot.max
  private static let maximumVoters = 16
  /// Set in a snapshot's first byte if it has zones.
  private static let zonesFlag: UInt8 = 0x80
  /// Set in a snapshot's first byte if it has advertised addresses.
  private static let advertisedFlag: UInt8 = 0x40

  /// The snapshot: the whole topology in some 30 KB for three copies.
  package func encoded() -> [UInt8] {
    var writer = BeaconWriter(capacity: 64 + 128 * members.count + 40 * partitions.count)
    let flags = (hasZones ? Topology.zonesFlag : 0) | (hasAdvertisedAddresses ? Topology.advertisedFlag : 0)
    writer.u8((min(level, 2) + 1) | flags)
    writer.id(cluster)
    writer.u8(copies)
    writer.u64(index.rawValue)
    writer.u64(version)
    writer.u64(writtenAt.rawValue)
    writer.id(dissolved ?? .none)
    writer.u8(UInt8(voters.count))
    for voter in voters { writer.id(voter) }
    writer.u16(UInt16(members.count))
    for member in members {
      writer.u8(member == nil ? 0 : 1)
      if let member { writer.member(member) }
    }
    var isMutated = false
    #if DEBUG
      isMutated = mutation == .losesInSnapshots
    #endif
    // Entry by entry, since words appended one by one are most of what a snapshot costs.
    withUnsafeTemporaryAllocation(byteCount: PartitionEntry.maximumBytes, alignment: 8) { room in
      partitions.withUnsafeBufferPointer { entries in
        for index in entries.indices {
          let count = entries[index].write(to: room.baseAddress!, isMutated: isMutated)
          writer.bytes.append(contentsOf: UnsafeRawBufferPointer(start: room.baseAddress!, count: count))
        }
      }
    }
    writer.u16(UInt16(maps.count))
    for map in maps { writer.map(map) }
    // Nodes of level 0 read no more than this.
    guard level > 0 else { return writer.bytes }
    writer.u8(level)
    for case let member? in members {
      writer.details(member.details)
    }
    guard level > 1 else { return writer.bytes }
    for case let member? in members { writer.storage(member.storage) }
    writer.restore(recovery)
    if hasZones {
      for case let member? in members { writer.text(member.zone) }
    }
    if hasAdvertisedAddresses {
      for case let member? in members { writer.advertised(member.advertised) }
    }
    if permits(.dataHistory) {
      writer.history(recordedHistory)
      writer.u32(remnantCount)
      writer.recovery(recovery)
    }
    if permits(.writeFloor) { writeLevel4(to: &writer) }
    return writer.bytes
  }

  /// Reads a snapshot; every slot it names must be a member's.
  package init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      let head = try reader.u8()
      let format = head & ~(Topology.zonesFlag | Topology.advertisedFlag)
      let (hasZones, advertises) = (head & Topology.zonesFlag != 0, head & Topology.advertisedFlag != 0)
      guard 1...3 ~= format else { throw .version }
      let (cluster, copies) = (try reader.id(), try reader.u8())
      let (index, version) = (LogIndex(try reader.u64()), try reader.u64())
      let (writtenAt, dissolved) = (LogIndex(try reader.u64()), try reader.id())
      var voters: [NodeID] = []
      for _ in 0..<(try reader.count8(atMost: Topology.maximumVoters)) { voters.append(try reader.id()) }
      var members: [Member?] = []
      for _ in 0..<(try reader.count16(atMost: Topology.maximumMembers)) {
        members.append(try reader.flag() ? try reader.member() : nil)
      }
      var partitions: [PartitionEntry] = []
      partitions.reserveCapacity(partitionCount)
      for _ in 0..<partitionCount { partitions.append(try Topology.entry(&reader, members)) }
      var maps: [MapEntry] = []
      for _ in 0..<(try reader.count16(atMost: Topology.maximumMaps)) { maps.append(try reader.map()) }
      let level = format == 1 ? 0 : try reader.u8()
      guard format == min(level, 2) + 1 else { throw .malformed }
      for slot in members.indices where level > 0 && members[slot] != nil {
        members[slot]!.details = try reader.details()
      }
      for slot in members.indices where level > 1 && members[slot] != nil {
        members[slot]!.storage = try reader.storage()
      }
      var topology = Topology(
        decoded: cluster, level: level, copies: copies, index: index, version: version, voters: voters,
        members: members, partitions: partitions)
      topology.writtenAt = writtenAt
      topology.maps = maps
      if level > 1 { try reader.restore(into: &topology.recovery) }
      for slot in members.indices where hasZones && members[slot] != nil {
        topology.members[slot]!.zone = try reader.text()
      }
      guard topology.hasZones == hasZones, !hasZones || topology.permits(.zones) else { throw .malformed }
      for slot in members.indices where advertises && members[slot] != nil {
        topology.members[slot]!.advertised = try reader.advertised()
      }
      guard topology.hasAdvertisedAddresses == advertises, !advertises || topology.permits(.advertisedAddresses) else {
        throw .malformed
      }
      if topology.permits(.dataHistory) {
        (topology.recordedHistory, topology.remnantCount) = (try reader.history(), try reader.u32())
        try reader.recovery(into: &topology.recovery)
      }
      if topology.permits(.writeFloor) { try topology.readLevel4(from: &reader) }
      topology.dissolved = dissolved == .none ? nil : dissolved
      return topology
    }
  }

  private func writeLevel4(to writer: inout BeaconWriter) {
    writer.u8(recordedFloor)
    for case let member? in members {
      writer.u8((member.isLeavingWhileDown ? 1 : 0) | (excluded.contains(member.id) ? 2 : 0))
    }
    let listed: [Int] = partitions.indices.filter { partitions[$0].isSurveyed || !partitions[$0].eligible.isEmpty }
    writer.u16(UInt16(listed.count))
    for index in listed {
      writer.u16(UInt16(index))
      writer.u32(partitions[index].surveyEpoch.rawValue)
      writer.slots(partitions[index].eligible)
    }
    writer.diskLayout(disks)
  }

  private mutating func readLevel4(from reader: inout BeaconReader) throws(BeaconError) {
    recordedFloor = try reader.u8()
    guard 1...2 ~= recordedFloor else { throw .malformed }
    for case (let slot, let member?) in members.enumerated() {
      let flags: UInt8 = try reader.u8()
      guard flags < 4 else { throw .malformed }
      members[slot]!.isLeavingWhileDown = flags & 1 != 0
      if flags & 2 != 0 { excluded.insert(member.id) }
    }
    var previous: Int = -1
    for _ in 0..<(try reader.count16(atMost: partitions.count)) {
      let index: Int = Int(try reader.partition().rawValue)
      var entry: PartitionEntry = partitions[index]
      (entry.surveyEpoch, entry.eligible) = (Epoch(try reader.u32()), try reader.slots())
      guard index > previous, entry.isSurveyed || !entry.eligible.isEmpty,
        entry.synced.count + entry.eligible.count <= SlotList.capacity, isSound(entry.holders)
      else { throw .malformed }
      (partitions[index], previous) = (entry, index)
    }
    disks = try reader.diskLayout()
    guard disks.sets.allSatisfy({ isSound($0.members) && isSound($0.former) }) else { throw .malformed }
  }

  private static func entry(_ reader: inout BeaconReader, _ members: [Member?]) throws(BeaconError) -> PartitionEntry {
    var entry = PartitionEntry()
    entry.epoch = Epoch(try reader.u32())
    entry.version = try reader.u32()
    entry.isActive = try reader.flag()
    entry.replicationFactor = try reader.u8()
    let owner = try reader.u16()
    entry.owner = owner == noOwner ? nil : owner
    let candidate = try reader.u16()
    entry.candidate = candidate == noOwner ? nil : candidate
    entry.fencedAt = LogIndex(try reader.u64())
    entry.losses = try reader.u16()
    entry.lostBefore = Epoch(try reader.u32())
    entry.replicas = try reader.slots()
    entry.synced = try reader.slots()
    func isMember(_ slot: MemberSlot) -> Bool {
      guard Int(slot) < members.count, case .some = members[Int(slot)] else { return false }
      return true
    }
    guard entry.replicas.allSatisfy(isMember), entry.synced.allSatisfy(isMember) else { throw .malformed }
    guard entry.owner.map(isMember) ?? true, entry.candidate.map(isMember) ?? true else { throw .malformed }
    guard !entry.isActive || entry.owner != nil else { throw .malformed }
    return entry
  }
}
