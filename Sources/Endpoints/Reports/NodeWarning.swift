import Basics
import Engine

/// A warning that only the affected node can detect. The node logs it, and `kvd ls` collects it from every member.
struct NodeWarning {
  enum Kind {
    case stalledCopies, unready, fault

    /// The message and the type of its log lines.
    fileprivate var heading: (message: String, type: String) {
      switch self {
      case .stalledCopies: ("copies make no progress", "COPY")
      case .unready: ("not ready", "UNREADY")
      case .fault: ("links or cores have failed", "FAULT")
      }
    }
  }

  let kind: Kind
  /// The cause, as one word.
  let reason: String
  /// The problem and its remedy.
  let text: String

  /// As shown by `/readyz?verbose`, `/health` and `/v1/cluster`.
  var warning: Warning {
    Warning(name: kind == .stalledCopies ? "replication" : kind == .fault ? reason : "ready", text: text)
  }
}

/// Decides when node warnings are logged: when they appear, once a minute while they last, and when they end.
struct NodeWarningLog {
  private struct Key: Hashable {
    let kind: NodeWarning.Kind
    let reason: String
  }

  /// When each current warning is logged next (monotonic nanoseconds).
  private var due: [Key: UInt64] = [:]
  private var hasLoggedStall = false

  private static var interval: UInt64 { 60_000_000_000 }

  /// Returns the log lines that are due, given all current warnings.
  mutating func lines(for warnings: [NodeWarning], node: String, now: UInt64) -> [(level: LogLevel, text: [UInt8])] {
    var lines: [(level: LogLevel, text: [UInt8])] = []
    var current: [Key: UInt64] = [:]
    for warning in warnings {
      let key = Key(kind: warning.kind, reason: warning.reason)
      let isStall = warning.kind == .stalledCopies
      // Every node that joins is unready for a moment. A stall has lasted that long already.
      current[key] = due[key] ?? (warning.kind == .unready ? now + CopyProgress.timeout : now)
      guard now >= current[key]! else { continue }
      current[key] = now + NodeWarningLog.interval
      hasLoggedStall = hasLoggedStall || isStall
      let fields = [
        ("message", warning.kind.heading.message), ("type", warning.kind.heading.type),
        ("node", node), ("reason", warning.reason), ("help", warning.text),
      ]
      lines.append((.warning, NodeWarningLog.line(fields)))
    }
    due = current
    if hasLoggedStall, !warnings.contains(where: { $0.kind == .stalledCopies }) {
      hasLoggedStall = false
      lines.append(
        (.notice, NodeWarningLog.line([("message", "no copies are stalled"), ("type", "COPY"), ("node", node)])))
    }
    return lines
  }

  private static func line(_ fields: [(String, String)]) -> [UInt8] {
    var json = JSONWriter()
    for (name, value) in fields { json.add(name, value) }
    return json.bytes
  }
}
