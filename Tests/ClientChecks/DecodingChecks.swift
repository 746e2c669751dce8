import Foundation
import KVClient

// Values of the wrong type, and dates in other formats.
extension Checks {
  struct Event: Codable, Equatable {
    var at: Date
  }

  static func undecodableValues(_ kv: KVClient) async throws {
    let (numbers, texts) = (kv.map("mixed", of: Int.self), kv.map("mixed", of: String.self))
    try await numbers.update(["a": 1, "z": 2])
    try await texts.update("odd-key", to: "x")
    func namesKey(_ error: any Error) -> Bool { error is DecodingError && "\(error)".contains("odd-key") }
    await expectError(matching: namesKey) { try await numbers["odd-key"] }
    await expectError(matching: namesKey) { try await numbers.get(["a", "odd-key"]) }
    await expectError(matching: namesKey) { for try await _ in numbers.changes() {} }
    await expectError(matching: namesKey) { for try await _ in numbers.items() {} }
    await expectError(matching: namesKey) { try await numbers.replica() }
    await expectError(matching: namesKey) { try await numbers.take("odd-key") }
    if try await texts["odd-key"] != "x" { fail("take has lost a value that it couldn't decode") }
    try await kv.log("mixed").append("x")
    func namesPosition(_ error: any Error) -> Bool { "\(error)".contains("message 1 of log") }
    await expectError(matching: namesPosition) {
      for try await _ in kv.log("mixed", of: Int.self).messages() {}
    }
  }

  /// `take` of a JSON value needs two steps, but only one caller gets the value.
  static func concurrentTakes(_ kv: KVClient) async throws {
    let numbers = kv.map("taken", of: Int.self)
    for round in 0..<20 {
      let revision = try await numbers.update("k", to: round)
      await expectConflict { try await numbers.take("k", if: .absent) }
      async let first = numbers.take("k")
      async let second = numbers.take("k")
      expect(try await [first, second].compactMap { $0 } == [round])
      await expectConflict { try await numbers.take("k", if: .revision(revision)) }
    }
  }

  static func dates(_ kv: KVClient) async throws {
    let (events, texts) = (kv.map("dates", of: Event.self), kv.map("dates", of: String.self))
    try await events.update("k", to: Event(at: Date(timeIntervalSinceReferenceDate: 5)))
    expect(try await texts["k"] == #"{"at":5}"#)
    for (text, fraction) in [("08:00:00Z", 0), ("08:00:00.250Z", 0.25), ("09:00:00+01:00", 0)] {
      try await texts.update("k", to: #"{"at":"2027-01-15T\#(text)"}"#)
      let date = try? await events["k"]?.at
      if date != Date(timeIntervalSince1970: 1_800_000_000 + fraction) { fail("the time \(text) was misread") }
    }
  }

  /// The cluster has data, and `restoreIfNew` was never called.
  static func restoreInUsedCluster(_ kv: KVClient) async throws {
    try await kv.map("used").update("k", to: 1)
    for _ in 0..<2 { try await kv.restoreIfNew { _ in fail("restoreIfNew ran in a cluster with data") } }
  }
}
