import Glibc
import Wire

/// How long commands wait for a silent node, and retry while a cluster is unavailable.
package enum ClientTimeout {
  /// The environment variable that sets it.
  package static let variable = "KVD_TIMEOUT"
  /// Seconds. Well above a node's own default timeout, so that its error arrives first.
  package static var standard: Int { 30 }
  /// Seconds. A week, in milliseconds, still fits the argument of `poll`.
  private static var longest: UInt64 { 7 * 86_400 }

  /// The seconds that the user has set, if any.
  package static func configured() throws(ClientFailure) -> Int? {
    let text = SettingText.tidy(getenv(variable).map { String(cString: $0) } ?? "", "timeout")
    guard !text.isEmpty else { return nil }
    guard let seconds = seconds(text), seconds > 0 else {
      throw ClientFailure(description: "invalid \(variable) \"\(text)\": expected a duration such as 5s or 2m.")
    }
    return seconds
  }

  /// The seconds of silence after which a request fails. They include the time for which its query asks the node to
  /// wait, and the 3 s per MiB that a node allows for replicating a value.
  static func seconds(path: String, bodyCount: Int) throws(ClientFailure) -> Int {
    let waits = path.drop { $0 != "?" }.dropFirst().split(separator: "&").compactMap { parameter in
      let parts = parameter.split(separator: "=")
      return parts.count == 2 && ["wait", "timeout"].contains(parts[0]) ? seconds(String(parts[1])) : nil
    }
    return try (configured() ?? standard) + (waits.max() ?? 0) + 3 * (bodyCount >> 20)
  }

  /// Parses a duration, and rounds it up.
  private static func seconds(_ text: String) -> Int? {
    let bytes = Array(text.utf8)
    return Text.parseDuration(bytes, bytes.count).map { Int((min($0, longest * 1000) + 999) / 1000) }
  }
}
