import Basics
import Engine
import Wire

/// A listing of the audit's keys, which must have all that were confirmed before it began.
struct ListingAudit {
  let order: String
  let level: String
  let isCount: Bool
  let expected: [String]
  var found: [String] = []

  func target(after cursor: String) -> String {
    let limit: Int = 1 + expected.count / 3
    return "/v1/maps/default?prefix=w&read=\(level)&limit=\(limit)&count=\(isCount)&after=\(cursor)"
      + (order.isEmpty ? "" : "&order=\(order)")
  }

  /// What is wrong with the complete listing.
  func fault(count: Int) -> String? {
    guard !isCount else { return count < expected.count ? "counts \(count) of \(expected.count) keys" : nil }
    if Set(found).count < found.count { return "repeats a key" }
    if order == "key" && found != found.sorted() || order == "-key" && found != found.sorted(by: >) {
      return "is not sorted"
    }
    return Set(expected).subtracting(found).min().map { "lacks \($0)" }
  }
}

extension World {
  /// Checks the indexes of a node against its tables, and starts further listings.
  mutating func sendListings(to host: Int, _ run: MixedRun) {
    for core in 0..<options.cores {
      guard let fault: String = hosts[host].machine?.cores[core].shard.indexFault else { continue }
      checker.violate(.completeListings, "at \(name(host)), \(fault)", now)
    }
    // These only keep indexes on keys that expire, change and are evicted.
    let other: String = chance.pick(["default?order=value", "default?order=-value", "filler?order=key"])
    openSession(host, [Session.request("GET", "/v1/maps/\(other)&limit=5")]) { _, _ in }
    let order: String = chance.pick(["", "hash", "key", "-key"])
    // The level `committed` relies on leases.
    let level: String = options.has(.stoppedClocks) ? "linearizable" : chance.pick(["committed", "linearizable"])
    let audit: ListingAudit = ListingAudit(
      order: order, level: level, isCount: order == "key" && chance.permille(500),
      expected: run.audit.confirmed.dropFirst().map(\.key))
    continueListing(audit, after: "", host, run)
  }

  private mutating func continueListing(_ start: ListingAudit, after cursor: String, _ host: Int, _ run: MixedRun) {
    openSession(host, [Session.request("GET", start.target(after: cursor))]) { world, responses in
      guard run.checksOrigin, let response: Session.Response = responses.first, response.status < 500 else { return }
      var (audit, next, count): (ListingAudit, String?, Int) = (start, nil, 0)
      response.body.withUnsafeBytes { body in
        var members = (try? JSONValue(validating: body))?.members()
        while let member: JSONMember = members?.next() {
          if member.name.isString("next") { next = member.value.decodedString }
          if member.name.isString("count") { count = Int(member.value.integer ?? 0) }
          guard member.name.isString("keys") else { continue }
          var keys = member.value.elements()
          while let key: String = keys.next()?.decodedString { audit.found.append(key) }
        }
      }
      if let next {
        if world.admitsClients(host) { world.continueListing(audit, after: next, host, run) }
      } else if let fault: String = audit.fault(count: count) {
        world.checker.violate(
          .completeListings, "\(audit.target(after: cursor)) at \(world.name(host)) \(fault)", world.now)
      }
    }
  }
}

extension JSONValue {
  var decodedString: String? {
    var bytes: [UInt8] = []
    return string(into: &bytes) ? String(decoding: bytes, as: UTF8.self) : nil
  }
}
