import Glibc
import KVClientCore

/// Asking again where a node can't be reached, or says that it will do shortly.
enum Retry {
  static var patience: Int { 30 }

  /// - Parameter wasReached: the address is right, since it has answered before.
  static func untilAnswered(
    wasReached: Bool = false, _ ask: () throws -> HTTPResponse
  ) throws -> HTTPResponse {
    var attempts = 0
    while true {
      attempts += 1
      do {
        let answer = try ask()
        if (answer.status != 503 && answer.status != 504) || attempts == patience { return answer }
      } catch {
        // At first it is rather a wrong address.
        if (attempts == 1 && !wasReached) || attempts == patience { throw ClientFailure(description: "\(error)") }
      }
      usleep(1_000_000)
    }
  }
}
