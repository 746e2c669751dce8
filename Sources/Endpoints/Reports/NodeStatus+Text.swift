import Basics
import Topology

extension NodeStatus {
  /// The body of `/readyz?verbose`: one line per check or warning.
  func text(warnings: [Warning]) -> [UInt8] {
    let lines = checks.map(\.line) + warnings.map { "[!]\($0.name): \($0.text)\n" }
    return Array((lines.joined() + "readyz check \(problem == nil ? "passed" : "failed")\n").utf8)
  }

  /// Appends the fields `ready` and `checks` of `/health` and `/v1/cluster`.
  func append(to json: inout JSONWriter) {
    json.add("ready", problem == nil)
    json.array("checks") {
      for check in checks {
        $0.object {
          $0.add("name", "\(check.name)")
          $0.add("status", check.spelling.word)
          if !check.detail.isEmpty { $0.add("detail", check.detail) }
        }
      }
    }
  }
}

extension NodeStatus.Check {
  fileprivate var spelling: (mark: String, word: String) {
    switch verdict {
    case .ok: ("+", "ok")
    case .warning: ("!", "warning")
    case .failed: ("-", "failed")
    }
  }

  fileprivate var line: String {
    let word = name == .replicas || name == .owners ? "" : " \(spelling.word)"
    return "[\(spelling.mark)]\(name)\(word)\(detail.isEmpty ? "" : ": \(detail)")\n"
  }
}
