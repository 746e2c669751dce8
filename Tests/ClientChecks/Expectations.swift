import Foundation
import KVClient
import Synchronization

extension Checks {
  private static let failures = Atomic<Int>(0)

  /// Reports a failure and continues, so that one run shows all of them.
  static func fail(_ message: String) {
    failures.add(1, ordering: .relaxed)
    say(message)
  }

  /// Prints a line without buffering.
  static func say(_ line: String) { FileHandle.standardOutput.write(Data("\(line)\n".utf8)) }

  /// Ends the program with the result of all checks.
  static func finish() -> Never {
    guard failures.load(ordering: .relaxed) == 0 else { exit(1) }
    say("all is well")
    exit(0)
  }

  /// Ends the program if a condition is false.
  static func expect(_ isTrue: Bool, file: String = #fileID, line: Int = #line) {
    guard !isTrue else { return }
    say("\(file):\(line) isn't true")
    exit(1)
  }

  /// Reports a failure unless `body` throws an error that `matches` accepts.
  static func expectError<Result>(
    file: String = #fileID, line: Int = #line, matching matches: (any Error) -> Bool, _ body: () async throws -> Result
  ) async {
    do {
      _ = try await body()
      fail("\(file):\(line) threw no error")
    } catch {
      if !matches(error) { fail("\(file):\(line) threw the wrong error: \(error)") }
    }
  }

  static func expectRefusal<Result>(
    _ status: Int, file: String = #fileID, line: Int = #line, _ body: () async throws -> Result
  ) async {
    await expectError(
      file: file, line: line, matching: { if case KVError.refused(status, _) = $0 { true } else { false } }, body)
  }

  static func expectUnavailable<Result>(
    file: String = #fileID, line: Int = #line, _ body: () async throws -> Result
  ) async {
    await expectError(
      file: file, line: line, matching: { if case KVError.unavailable = $0 { true } else { false } }, body)
  }

  static func expectConflict<Result>(
    file: String = #fileID, line: Int = #line, _ body: () async throws -> Result
  ) async {
    await expectError(file: file, line: line, matching: { ($0 as? KVError)?.isConflict == true }, body)
  }
}
