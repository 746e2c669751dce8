import Basics
import Engine
import KVClientCore

/// An atomic batch that moves a number from one account to another and reads all of them. So whatever happens, what it
/// reads has the sum 0.
struct Transfer {
  /// The operations as JSON; nil for a request that sets the map up.
  let operations: [String]?

  static let map = "bank"
  static let accounts = 4
  /// Where the accounts are.
  static let partition = Core.partition(ofAtomicMap: map)

  /// The bytes that ask for it.
  func bytes(_ attempt: String?) -> [UInt8] {
    var (method, path, body) = ("PUT", "maps/\(Transfer.map)", "{\"mode\":\"atomic\"}")
    if let operations {
      (method, path) = ("POST", "batch")
      body = "{\"atomic\":true,\"operations\":[" + operations.joined(separator: ",") + "]}"
    }
    var request = HTTPRequest(method, "/v1/\(path)", host: "kvd")
    if let attempt { request.fields.append("Idempotency-Key: \(attempt)") }
    return request.bytes(body: Array(body.utf8))
  }
}

extension Workload {
  /// Some move nothing, and some fail at their last operation.
  mutating func drawTransfer(_ chance: inout Chance) -> Request {
    var request = Request(key: 0, kind: .get)
    guard isBankReady else {
      request.transfer = Transfer(operations: nil)
      return request
    }
    serial += 1
    func text(_ operation: String, _ account: Int, _ rest: String = "") -> String {
      "{\"op\":\"\(operation)\",\"map\":\"\(Transfer.map)\",\"key\":\"a\(account)\"\(rest)}"
    }
    var operations: [String] = []
    if chance.permille(800) {
      let (from, amount) = (chance.below(Transfer.accounts), 1 + chance.below(100))
      let to = (from + 1 + chance.below(Transfer.accounts - 1)) % Transfer.accounts
      operations = [text("incr", from, ",\"by\":\(-amount)"), text("incr", to, ",\"by\":\(amount)")]
    }
    operations += (0..<Transfer.accounts).map { text("get", $0) }
    if chance.permille(100) { operations.append(text("incr", 0, ",\"if-match\":\"1-1-1\"")) }
    request.transfer = Transfer(operations: operations)
    if chance.permille(300) {
      request.attempt = "transfer\(serial)"
      request.attempts = 1 + chance.below(4)
    }
    return request
  }
}

extension World {
  /// The answer to an atomic batch, or to what set the map up.
  mutating func takeTransfer(_ answer: HTTPResponse, _ request: Workload.Request, _ number: Int) {
    report.answers[answer.status, default: 0] += 1
    guard let operations = request.transfer?.operations else {
      if answer.status == 200 { workload.isBankReady = true }
      return rest(number)
    }
    let text = String(decoding: answer.body, as: UTF8.self)
    switch answer.status {
    case 200:
      let items = HTTPResponse.items(answer.body)
      guard items.count == operations.count else {
        checker.violate(.answersMakeSense, "\(items.count) answers to an atomic batch: \(text)", now)
        return rest(number)
      }
      let sum = items.suffix(Transfer.accounts).reduce(0) { $0 + (Int($1.value ?? "0") ?? 1_000_000) }
      if sum != 0, brokenSum == nil { brokenSum = "c\(number) read accounts with the sum \(sum): \(text)" }
      trace.add(now, "c\(number)", "n\(clients[number].host) accounts have \(items.suffix(4).map { $0.value ?? "-" })")
    // Another cluster doesn't know the map.
    case 409: workload.isBankReady = false
    case 412: break
    case 500...: return again(number)
    default: checker.violate(.answersMakeSense, "\(answer.status) to an atomic batch: \(text)", now)
    }
    rest(number)
  }

  /// Checks the sum of the accounts, unless their partition went on with what some copies had left.
  mutating func verifyTransfers() {
    guard let brokenSum, promisesData else { return }
    if let cluster = checker.writtenCluster, declaredLoss(of: Transfer.partition, cluster)?.hasRest == true {
      return
    }
    checker.violate(.wholeBatches, brokenSum, now)
  }
}
