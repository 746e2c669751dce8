import Testing

@testable import Basics
@testable import Engine
@testable import Wire

/// A worker that speaks HTTP: it has one job at a time.
final class TestWorker {
  /// A job, as it comes.
  struct Job {
    let text: String

    /// A member that is a string; nil for null.
    func member(_ name: String) -> String? {
      text.firstRange(of: "\"\(name)\":\"").map { String(text[$0.upperBound...].prefix { $0 != "\"" }) }
    }
    var ticket: String { member("ticket") ?? "none" }
  }

  let client: TestClient
  private let map: String
  private let type: String
  private(set) var job: Job?
  /// Answers that are to come.
  private var awaited = 0
  /// Whether it has asked for nothing.
  var isIdle: Bool { awaited == 0 }

  init(_ node: TestNode, _ map: String = "users", _ type: String = "add", core: Int = 0) {
    client = node.connect(core)
    (self.map, self.type) = (map, type)
  }

  /// Waits for a job.
  func ask(wait: String = "30s") {
    awaited += 1
    client.send(request("GET", "/v1/maps/\(map)?handle=\(type)&wait=\(wait)"))
  }

  /// Looks at what came; the statuses of all answers but jobs.
  @discardableResult
  func read() -> [Int] {
    var others: [Int] = []
    for answer in client.takeAnswers() {
      awaited -= 1
      if answer.status == 200, answer.text.hasPrefix("{\"ticket\"") {
        job = Job(text: answer.text)
      } else {
        others.append(answer.status)
      }
    }
    return others
  }

  /// Finishes the job that came last, or another one.
  func finish(_ answer: String, _ job: Job? = nil) {
    awaited += 1
    client.send(request("POST", "/v1/maps/\(map)?done=\((job ?? self.job)!.ticket)", body: answer))
  }

  /// Adds one to the key's value, and answers with the sum.
  func addOne() {
    let sum = (Int(job!.member("value") ?? "0") ?? 0) + 1
    finish("{\"value\":\"\(sum)\",\"reply\":\"\(sum)\"}")
    job = nil
  }
}
