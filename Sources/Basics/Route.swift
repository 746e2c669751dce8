/// What a request is counted under: one word per route in `/metrics` and in log lines.
package enum Route: UInt8, CaseIterable, Sendable {
  case get, put, delete, patch, list, settings, batch, status, probe, metrics, other, log, job

  /// The value of the `route` label.
  package var name: StaticString {
    switch self {
    case .get: "get"
    case .put: "put"
    case .delete: "delete"
    case .patch: "patch"
    case .list: "list"
    case .settings: "settings"
    case .batch: "batch"
    case .status: "status"
    case .probe: "probe"
    case .metrics: "metrics"
    case .other: "other"
    case .log: "log"
    case .job: "job"
    }
  }
}
