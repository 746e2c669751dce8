import Testing
import Wire

@testable import Engine
@testable import Topology

/// A follower that holds the first of three records and has no memory for the second.
@Suite("Followers that are blocked by an outdated copy")
struct BlockedFollowerTests {
  /// Runs an owner for 20 seconds, and returns the seconds at which it reset the follower's log.
  /// - Parameter silentUntil: the follower answers nothing from the second round until this second.
  private func resets(synced: SlotList = [0, 1], startsAt: Offset = Offset(1), silentUntil: Int = 0) -> [Int] {
    var entry = PartitionEntry()
    entry.epoch = Epoch(1)
    entry.version = 1
    entry.isActive = true
    entry.owner = 0
    entry.replicas = [0, 1, 2]
    entry.synced = synced
    entry.replicationFactor = 3
    var owner = Owner(0, entry, committed: .none, now: 0)
    owner.setFollowers([2], now: 0)
    owner.connected(2, now: 0)
    var history = EpochHistory()
    history.begin(Epoch(1), at: Offset(1))
    let last = Offset(3)
    var (end, result) = (startsAt, [Int]())
    for second in 0..<20 {
      let now = UInt64(second) * ReplicationState.patience
      owner.retry(after: ReplicationState.patience, last: last, now: now)
      for _ in 0..<4 {
        switch owner.instruction(0, last: last) {
        case .open(let stream) where second == 0 || second >= silentUntil:
          if owner.wasRefused(by: 2, stream: stream, at: end) {
            _ = owner.discardOutdatedCopy(of: 2, last: last, now: now)
          }
          _ = owner.receive(
            position: history.end(at: end), from: 2, stream: stream, history: history, last: last,
            keepsFrom: Offset(1), now: now)
        case .start(_, resets: true, _): result.append(second)
        case .append:
          owner.didSend(0, upTo: last, now: now)
          end = Offset(1)
        default: break
        }
      }
    }
    return result
  }

  @Test("the copy is reset after a failed stream, and only once")
  func resetsOnce() { #expect(resets() == [1]) }

  @Test("a member of the synced set keeps its copy")
  func keepsSyncedCopy() { #expect(resets(synced: [0, 1, 2]).isEmpty) }

  @Test("a new copy that does not fit is not started again")
  func keepsIncompleteCopy() { #expect(resets(startsAt: .none).isEmpty) }

  @Test("silence is no refusal")
  func ignoresSilence() { #expect(resets(silentUntil: 10) == [11]) }
}
