import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import Topology
@testable import Wire

@Suite("Removed members in /health")
struct RemovedMembersTests {
  private func member(_ name: String, port: UInt16) -> Member {
    Member(id: NodeID(high: UInt64(port), low: 1), name: name, peer: PeerAddress(v4: 0x7F00_0001, port: port))
  }

  private func text(_ removed: RemovedMembers, atSecond second: UInt64 = 0) -> String {
    var json = JSONWriter()
    removed.append(to: &json, now: second * 1_000_000_000)
    return String(decoding: json.bytes, as: UTF8.self)
  }

  @Test("a member is named for ten minutes")
  func expiry() {
    var removed = RemovedMembers()
    removed.add(member("a", port: 1), failedAttempts: 3, now: 0)
    #expect(text(removed, atSecond: 599).hasSuffix(#""removed_seconds_ago":599}"#))
    #expect(text(removed, atSecond: 600).isEmpty)
  }

  @Test("a member is forgotten when another takes its name or address", arguments: [("a", 2), ("b", 1), ("b", 2)])
  func replacement(name: String, port: Int) {
    var removed = RemovedMembers()
    removed.add(member("a", port: 1), failedAttempts: 3, now: 0)
    removed.forget(replacedBy: member(name, port: UInt16(port)))
    #expect(text(removed).isEmpty == (name == "a" || port == 1))
  }

  @Test("the oldest member makes way for a new one")
  func bound() {
    var removed = RemovedMembers()
    for number in 0...Limits.removedMembers {
      removed.add(member("n\(number)", port: UInt16(number + 1)), failedAttempts: 0, now: 0)
    }
    #expect(text(removed).hasPrefix(#""n1":"#))
  }
}
