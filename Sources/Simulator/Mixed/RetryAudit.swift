import Basics

/// A client that appends numbered entries to a few keys, with session keys. Its requests are retried, abandoned, and
/// duplicated long after they were acknowledged.
final class RetryAudit {
  /// By sequence, from 1.
  fileprivate var requests: [(key: String, bytes: [UInt8])] = []
  fileprivate var unfinished: [Int] = []
  fileprivate(set) var confirmed: [Int] = []
  /// Duplicates that were refused because they had been acknowledged.
  fileprivate(set) var lateDuplicates: Int = 0

  fileprivate static let keys: Int = 3

  /// Long enough that most appends are replicated as changes.
  fileprivate static func entry(_ sequence: Int) -> String {
    "\(sequence)" + String(repeating: " \(sequence)", count: 100) + ","
  }

  fileprivate func begin() {
    let sequence: Int = requests.count + 1
    unfinished.append(sequence)
    let key: String = "kvd~simulated-id\(10_000_000 + sequence)\(10_000_000 + unfinished[0])"
    let target: String = "/entries\(sequence % Self.keys)?op=append"
    requests.append((key, Session.request("POST", target, Self.entry(sequence), field: "Idempotency-Key: \(key)")))
  }
}

extension World {
  mutating func useRetries(at host: Int, _ run: MixedRun) {
    let audit: RetryAudit = run.retries
    if chance.permille(80), audit.requests.count < 300 {
      if audit.unfinished.count > 3 { audit.unfinished.removeFirst() }
      audit.begin()
      sendEntry(audit.requests.count, host, run)
    }
    if chance.permille(100), !audit.unfinished.isEmpty { sendEntry(chance.pick(audit.unfinished), host, run) }
    if chance.permille(80), !audit.requests.isEmpty {
      sendEntry(audit.requests.count - chance.below(min(20, audit.requests.count)), host, run)
    }
    if chance.permille(50) { checkEntries(of: chance.below(RetryAudit.keys), host, run) }
  }

  private mutating func sendEntry(_ sequence: Int, _ host: Int, _ run: MixedRun) {
    let (key, request): (String, [UInt8]) = run.retries.requests[sequence - 1]
    checker.asked(toWrite: key, host)
    openSession(host, [request]) { world, responses in
      guard let status: Int = responses.first?.status else { return }
      guard let index: Int = run.retries.unfinished.firstIndex(of: sequence) else {
        if status == 422 { run.retries.lateDuplicates += 1 }
        return
      }
      if status == 422 {
        world.checker.violate(.appliesOnce, "the unacknowledged entry \(sequence) is refused", world.now)
      }
      guard status < 300 else { return }
      run.retries.confirmed.append(run.retries.unfinished.remove(at: index))
    }
  }

  /// No copy has an entry twice or damaged, and a linearizable read has all confirmed ones.
  private mutating func checkEntries(of key: Int, _ host: Int, _ run: MixedRun) {
    let level: String = chance.pick(["local", "linearizable"])
    let expected: [Int] = level == "local" ? [] : run.retries.confirmed.filter { $0 % RetryAudit.keys == key }
    openSession(host, [Session.request("GET", "/entries\(key)?read=\(level)")]) { world, responses in
      guard run.checksOrigin || run.checksOnlySynced, let response: Session.Response = responses.first,
        response.status == 200
      else { return }
      let found: [Int] = response.body.split(separator: UInt8(ascii: ",")).compactMap {
        Int(String(decoding: $0.prefix { $0 != UInt8(ascii: " ") }, as: UTF8.self))
      }
      let subject: String = "entries\(key) on \(world.name(host))"
      if !found.map(RetryAudit.entry).joined().utf8.elementsEqual(response.body) {
        world.checker.violate(.answersMakeSense, "\(subject) has bytes that nobody wrote", world.now)
      } else if Set(found).count < found.count || run.checksOrigin && !Set(expected).isSubset(of: found) {
        world.checker.violate(.appliesOnce, "\(subject) has \(found), and \(expected) were confirmed", world.now)
      }
    }
  }
}
