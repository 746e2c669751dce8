import ServerWire
import Wire

//   seats   count 1, each journal 16, directory 8, name 1 + n
//   roster  seats, former seats
//   report  journal 16, inherited rank, index 8
//   step    1 report: report, generation 4; 2 exceed: generation 4; 3 inherit: roster; 4 resetRoster;
//           5 change: count 2, each partition 2, version 4, slots; 6 useSync; 7 close: set, generation 4
//   layout  roster, count 2, each report, four indices of 8 (roster, settings, required, durable), raised from 4,
//           uses sync 1, closed set, has sets 1 and, if 1, for each partition: slots, changing 1 and, if 1,
//           former slots, index 8

extension BeaconWriter {
  private mutating func roster(_ roster: Roster) {
    for seats in [roster.seats, roster.former] {
      u8(UInt8(seats.count))
      for seat in seats {
        id(seat.journal)
        u64(seat.directory)
        text(seat.name)
      }
    }
  }

  private mutating func report(_ report: DiskLayout.Report) {
    id(report.journal)
    point(report.inherited)
    u64(report.index.rawValue)
  }

  mutating func diskStep(_ step: DiskLayout.Step) {
    switch step {
    case .report(let reported, let generation):
      u8(1)
      report(reported)
      u32(generation)
    case .exceed(let generation):
      u8(2)
      u32(generation)
    case .inherit(let inherited):
      u8(3)
      roster(inherited)
    case .resetRoster: u8(4)
    case .change(let changes):
      u8(5)
      u16(UInt16(changes.count))
      for change in changes {
        u16(change.partition.rawValue)
        u32(change.version)
        slots(change.members)
      }
    case .useSync: u8(6)
    case .close(let closed, let generation):
      u8(7)
      partitions(closed)
      u32(generation)
    }
  }

  mutating func diskLayout(_ layout: DiskLayout) {
    roster(layout.roster)
    u16(UInt16(layout.reports.count))
    for reported in layout.reports { report(reported) }
    for index in [layout.rosterIndex, layout.settingsIndex, layout.requiredIndex, layout.durableIndex] {
      u64(index.rawValue)
    }
    u32(layout.raisedFrom)
    u8(layout.usesSync ? 1 : 0)
    partitions(layout.closed)
    u8(layout.sets.isEmpty ? 0 : 1)
    for set in layout.sets {
      slots(set.members)
      u8(set.isChanging ? 1 : 0)
      guard set.isChanging else { continue }
      slots(set.former)
      u64(set.changedAt.rawValue)
    }
  }
}

extension BeaconReader {
  private mutating func seats() throws(BeaconError) -> [Roster.Seat] {
    var seats: [Roster.Seat] = []
    for _ in 0..<(try count8(atMost: Roster.maximumSeats)) {
      seats.append(Roster.Seat(journal: try id(), directory: try u64(), name: try text()))
    }
    return seats
  }

  private mutating func roster() throws(BeaconError) -> Roster {
    var roster: Roster = Roster()
    (roster.seats, roster.former) = (try seats(), try seats())
    return roster
  }

  private mutating func report() throws(BeaconError) -> DiskLayout.Report {
    DiskLayout.Report(journal: try id(), inherited: try point(), index: LogIndex(try u64()))
  }

  mutating func diskStep() throws(BeaconError) -> DiskLayout.Step {
    switch try u8() {
    case 1: return .report(try report(), generation: try u32())
    case 2: return .exceed(generation: try u32())
    case 3: return .inherit(try roster())
    case 4: return .resetRoster
    case 5:
      var changes: [DiskSet.Change] = []
      for _ in 0..<(try count16(atMost: partitionCount)) {
        changes.append(DiskSet.Change(partition: try partition(), version: try u32(), members: try slots()))
      }
      return .change(changes)
    case 6: return .useSync
    case 7: return .close(try partitions(), generation: try u32())
    default: throw .malformed
    }
  }

  mutating func diskLayout() throws(BeaconError) -> DiskLayout {
    var layout: DiskLayout = DiskLayout()
    layout.roster = try roster()
    for _ in 0..<(try count16(atMost: 2 * Topology.maximumMembers)) { layout.reports.append(try report()) }
    (layout.rosterIndex, layout.settingsIndex) = (LogIndex(try u64()), LogIndex(try u64()))
    (layout.requiredIndex, layout.durableIndex) = (LogIndex(try u64()), LogIndex(try u64()))
    (layout.raisedFrom, layout.usesSync, layout.closed) = (try u32(), try flag(), try partitions())
    for _ in 0..<(try flag() ? partitionCount : 0) {
      var set: DiskSet = DiskSet()
      set.members = try slots()
      if try flag() {
        (set.former, set.changedAt) = (try slots(), LogIndex(try u64()))
        guard set.isChanging else { throw .malformed }
      }
      layout.sets.append(set)
    }
    return layout
  }
}
