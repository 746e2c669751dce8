/// A client that repeats three steps: it deletes a prefix with an idempotency key, writes a key with that prefix, and
/// reads it. Meanwhile duplicates of its earlier deletions arrive, which must not delete the new key.
final class DeletionAudit {
  fileprivate enum Step { case delete, write, read }

  fileprivate(set) var round: Int = 0
  fileprivate var step: Step = .delete
  /// When each round began, by its number.
  fileprivate var starts: [UInt64] = []
  fileprivate(set) var duplicates: Int = 0

  /// Idempotency keys last for 30 s, and a duplicate may be delayed further on its way.
  fileprivate static let duplicateWindow: UInt64 = 15 * World.second

  fileprivate static func deletion(_ round: Int) -> [UInt8] {
    Session.request("DELETE", "/v1/maps/rounds?prefix=k", field: "Idempotency-Key: deletion\(round)")
  }
}

extension World {
  mutating func useDeletions(at host: Int, _ run: MixedRun) {
    let audit: DeletionAudit = run.deletions
    if chance.permille(200) { sendStep(to: host, run) }
    guard audit.round > 0 || audit.step != .delete, chance.permille(150) else { return }
    let latest: Int = audit.step == .delete ? audit.round - 1 : audit.round
    let round: Int = latest - chance.below(min(3, latest + 1))
    guard now < audit.starts[round] + DeletionAudit.duplicateWindow else { return }
    audit.duplicates += 1
    openSession(host, [DeletionAudit.deletion(round)]) { world, responses in
      guard run.checksOrigin, let response: Session.Response = responses.first, response.status == 200,
        !response.body.starts(with: #"{"deleted":0,"#.utf8)
      else { return }
      world.checker.violate(.ignoresLateDeletions, "a duplicate of deletion \(round) deletes keys", world.now)
    }
  }

  /// Sends the current step, even if an earlier attempt is still pending.
  private mutating func sendStep(to host: Int, _ run: MixedRun) {
    let audit: DeletionAudit = run.deletions
    let (round, step): (Int, DeletionAudit.Step) = (audit.round, audit.step)
    let key: String = "/v1/maps/rounds/k\(round)"
    if audit.starts.count == round { audit.starts.append(now) }
    if step == .write { checker.asked(toWrite: key, host) }
    let request: [UInt8] =
      switch step {
      case .delete: DeletionAudit.deletion(round)
      case .write: Session.request("PUT", key, key)
      case .read: Session.request("GET", key + "?read=linearizable")
      }
    openSession(host, [request]) { world, responses in
      guard (audit.round, audit.step) == (round, step), let status: Int = responses.first?.status, status < 500
      else { return }
      let mayBeEvicted: Bool = status == 404 && step == .read && world.options.eviction == .lru
      if status >= 300, !mayBeEvicted, run.checksOrigin {
        world.checker.violate(.ignoresLateDeletions, "the \(step) of \(key) gets \(status)", world.now)
      }
      switch step {
      case .delete: audit.step = .write
      case .write: audit.step = .read
      case .read: (audit.round, audit.step) = (round + 1, .delete)
      }
    }
  }
}
