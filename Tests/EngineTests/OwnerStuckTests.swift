import Testing
import Wire

@testable import Engine
@testable import Topology

/// Members of the synced set that are connected and take nothing.
@Suite("Members that don't get on")
struct OwnerStuckTests {
  private static let tick: UInt64 = 50_000_000

  private func owner(_ synced: SlotList) -> Owner {
    var entry = PartitionEntry()
    entry.epoch = Epoch(1)
    entry.version = 1
    entry.isActive = true
    entry.owner = 0
    entry.replicas = synced
    entry.synced = synced
    entry.replicationFactor = UInt8(synced.count)
    var owner = Owner(0, entry, committed: .none, now: 0)
    owner.setFollowers(synced, now: 0)
    for slot in synced where slot != 0 { owner.connected(slot, now: 0) }
    return owner
  }

  /// Ticks of an owner with two records of which some members can't take one or both, though they say whenever asked
  /// where their logs end; when it asked for another set.
  /// - Parameter taking: the last record that a member can take, where that isn't the last there is.
  private func run(_ owner: inout Owner, taking: [MemberSlot: Offset], ticks: Int) -> (
    tick: Int, change: PartitionChange
  )? {
    let around = Surroundings(
      replicas: owner.synced, replicationFactor: UInt8(owner.synced.count), isUp: [true, true, true],
      isActive: [true, true, true])
    var history = EpochHistory()
    history.begin(Epoch(1), at: Offset(1))
    let last = Offset(2)
    for tick in 1...ticks {
      let now = UInt64(tick) * Self.tick
      owner.retry(after: ReplicationState.patience, last: last, now: now)
      for _ in 0..<4 {
        for index in owner.followers.indices {
          let (slot, stream) = (owner.followers[index].slot, owner.followers[index].stream)
          switch owner.instruction(index, last: last) {
          case .open:
            _ = owner.receive(
              position: history.end(at: owner.followers[index].acked), from: slot, stream: stream, history: history,
              last: last, keepsFrom: last, now: now)
          case .append:
            owner.didSend(index, upTo: last, now: now)
            _ = owner.receive(
              acknowledgement: taking[slot] ?? last, from: slot, stream: stream, last: last, now: now)
          case .nothing, .truncate, .start: break
          }
        }
      }
      _ = owner.updateCommitted(last: last)
      if let change = owner.change(around, last: last, now: now) { return (tick, change) }
    }
    return nil
  }

  @Test("one leaves after three seconds, however often it is sent the record")
  func leaves() {
    var owner = owner([0, 1, 2])
    let requested = run(&owner, taking: [2: .none], ticks: 100)
    #expect(requested?.change == .resize(version: 1, replicationFactor: 3, synced: [0, 1]))
    #expect((60...80).contains(requested?.tick ?? 0))
  }

  @Test("it stays where without it too few were left for a majority", arguments: [2, 3])
  func stays(count: Int) {
    var owner = owner(SlotList((0..<MemberSlot(count)).map { $0 }))
    let requested = run(&owner, taking: [1: .none, 2: .none], ticks: 100)
    // Of three one may go; then the other is needed.
    if count == 3 { #expect(requested?.change == .resize(version: 1, replicationFactor: 3, synced: [0, 2])) }
    if count == 2 { #expect(requested == nil) }
  }

  @Test("of two that don't get on the one leaves that has less, whichever comes first", arguments: [1, 2])
  func leavesFirst(behind: MemberSlot) {
    var owner = owner([0, 1, 2])
    let requested = run(&owner, taking: [behind: .none, 3 - behind: Offset(1)], ticks: 100)
    // The first record is acknowledged: a majority has it, and without the other only one would.
    #expect(requested?.change == .resize(version: 1, replicationFactor: 3, synced: [0, 3 - behind]))
  }
}
