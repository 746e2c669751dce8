import Testing
import Wire

@testable import Engine
@testable import Topology

@Suite("Resizes of a partition that is written all the time")
struct BusyResizeTests {
  private let around = Surroundings(
    replicas: [0, 1], replicationFactor: 2, isUp: [true, true], isActive: [true, true])
  private let request = PartitionChange.resize(version: 3, replicationFactor: 2, synced: [0, 1])

  /// The only copy of a partition, whose learner was sent the first ten records.
  private func owner() -> Owner {
    var entry = PartitionEntry()
    (entry.epoch, entry.version, entry.isActive, entry.owner) = (Epoch(1), 3, true, 0)
    (entry.replicas, entry.synced, entry.replicationFactor) = ([0, 1], [0], 1)
    var owner = Owner(0, entry, committed: .none, now: 0)
    owner.setFollowers([1], now: 0)
    (owner.followers[0].phase, owner.followers[0].stream) = (.streaming, 1)
    owner.didSend(0, upTo: Offset(10), now: 0)
    _ = owner.followers[0].finishesCatchUp(last: Offset(10))
    return owner
  }

  /// Lets the log grow to `last` and the learner acknowledge `acked`. Returns the owner's request to the leader.
  private func step(_ owner: inout Owner, last: UInt64, acked: UInt64, now: UInt64 = 1) -> PartitionChange? {
    owner.didSend(0, upTo: Offset(last), now: now)
    _ = owner.receive(acknowledgement: Offset(acked), from: 1, stream: 1, last: Offset(last), now: now)
    let change = owner.change(around, last: Offset(last), now: now)
    _ = owner.updateCommitted(last: Offset(last))
    return change
  }

  @Test("pacing ends when a pass does not halve the lag, although the learner never reaches the end of the log")
  func passes() {
    var learner = Follower(1, now: 0)
    let steps: [(sent: UInt64, last: UInt64)] = [(1, 1000), (900, 1300), (1000, 1400), (1400, 1406), (1406, 1412)]
    let results = steps.map { step in
      learner.didSend(upTo: Offset(step.sent), now: 0)
      return learner.finishesCatchUp(last: Offset(step.last))
    }
    #expect(results == [false, false, false, false, true] && learner.isKeptUp)
  }

  @Test("a learner that is always some records behind joins, and has every confirmed write by then")
  func alwaysBehind() {
    var owner = owner()
    #expect(step(&owner, last: 15, acked: 9) == nil && owner.committed == Offset(15))
    #expect(step(&owner, last: 20, acked: 14) == nil && owner.committed == Offset(15))
    #expect(step(&owner, last: 25, acked: 19) == nil && owner.committed == Offset(19))
    #expect(step(&owner, last: 30, acked: 24) == request && owner.committed == Offset(24))
    #expect(step(&owner, last: 35, acked: 24, now: 2 * Owner.handOverPatience) == request, "a request is final")
    #expect(owner.committed == Offset(24))
  }

  @Test("a learner that stops half-way delays writes only once, and joins when it continues")
  func stops() {
    var owner = owner()
    #expect(step(&owner, last: 20, acked: 10) == nil && owner.committed == Offset(10))
    let isCalm = owner.isCalm(last: Offset(20))
    #expect(!isCalm)
    let late = 1 + Owner.handOverPatience
    #expect(step(&owner, last: 30, acked: 12, now: late - 1) == nil && owner.committed == Offset(12))
    #expect(step(&owner, last: 40, acked: 12, now: late) == nil && owner.committed == Offset(40))
    #expect(step(&owner, last: 50, acked: 39, now: late + 1) == nil && owner.committed == Offset(50))
    #expect(step(&owner, last: 60, acked: 40, now: late + 2) == nil && owner.committed == Offset(50))
    #expect(step(&owner, last: 70, acked: 60, now: late + 3) == request)
  }

  @Test("a dead member is removed although the other one confirms writes that the owner has no acknowledgement of")
  func deadMember() {
    var entry = PartitionEntry()
    (entry.epoch, entry.version, entry.isActive, entry.owner) = (Epoch(1), 3, true, 0)
    (entry.replicas, entry.synced, entry.replicationFactor) = ([0, 1, 2], [0, 1, 2], 3)
    let around = Surroundings(
      replicas: [0, 1, 2], replicationFactor: 3, isUp: [true, true, false], isActive: [true, true, true])
    var owner = Owner(0, entry, committed: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    (owner.followers[0].phase, owner.followers[0].stream) = (.streaming, 1)
    _ = owner.followers[0].finishesCatchUp(last: .none)
    var changes: [PartitionChange?] = []
    for last: UInt64 in [10, 20, 30] {
      _ = owner.grant(Offset(last), .majority, to: 1)
      owner.didSend(0, upTo: Offset(last), now: last)
      _ = owner.receive(acknowledgement: Offset(last - 9), from: 1, stream: 1, last: Offset(last), now: last)
      changes.append(owner.change(around, last: Offset(last), now: last))
    }
    let request = PartitionChange.resize(version: 3, replicationFactor: 3, synced: [0, 1])
    #expect(changes == [nil, request, request])
  }
}
