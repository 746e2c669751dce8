import Testing
import Wire

@testable import Engine
@testable import Topology

/// A follower that holds the first of three records and has no memory for the second.
@Suite("Followers that are blocked by an outdated copy")
struct BlockedFollowerTests {
  /// Runs an owner for 20 seconds, and returns the seconds at which it reset the follower's log.
  /// - Parameter silentUntil: the follower answers nothing from the second round until this second.
  /// - Parameter catchesUp: the missing records arrive just after the owner has decided to reset the log.
  private func resets(
    synced: SlotList = [0, 1], startsAt: Offset = Offset(1), silentUntil: Int = 0, lacksMemory: Bool = true,
    catchesUp: Bool = false, shrinksAt: Int = .max, reconnectsAt: Int = .max
  ) -> [Int] {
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
      if second == reconnectsAt { owner.connected(2, now: now) }
      let bytes = second < shrinksAt ? 100_000 : 50_000
      for _ in 0..<4 {
        switch owner.instruction(0, last: last) {
        case .open(let stream) where second == 0 || second >= silentUntil:
          if owner.wasRefused(by: 2, stream: stream, at: end, lacksMemory: lacksMemory) {
            if owner.discardOutdatedCopy(of: 2, last: last, liveBytes: bytes, now: now), catchesUp { end = last }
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

  @Test("such a copy starts again when deletes have shrunk the partition, but not after a reconnect")
  func restartsAfterDeletes() { #expect(resets(startsAt: .none, shrinksAt: 10, reconnectsAt: 5) == [10]) }

  @Test("a follower that only lost records keeps its copy")
  func keepsCopyAfterLoss() { #expect(resets(lacksMemory: false).isEmpty) }

  @Test("a copy that has caught up in the meantime is kept")
  func keepsCurrentCopy() { #expect(resets(catchesUp: true).isEmpty) }

  @Test("a follower reports a lack of memory only while its log ends before the refused record")
  func reportsLackOfMemory() {
    var progress = CopyProgress()
    progress.noteFailure(.memory, 0, last: Offset(1))
    progress.noteFailure(.refused, 1, last: Offset(1))
    #expect((0..<3).map { progress.lacksMemory($0, last: Offset(1)) } == [true, false, false])
    #expect(!progress.lacksMemory(0, last: Offset(2)))
  }

  @Test("silence is no refusal")
  func ignoresSilence() { #expect(resets(silentUntil: 10) == [11]) }
}
