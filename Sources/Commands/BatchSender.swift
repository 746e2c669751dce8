import CommandSupport
import Glibc
import KVClientCore
import Reactor
import ServerWire
import Wire

/// Sends idempotent operations on distinct keys with `POST /v1/batch`, and retries those that fail temporarily.
struct BatchSender {
  /// Receives the index of an operation, its status, and the explanation of an error.
  typealias Completion = (_ index: Int, _ status: Int, _ detail: String) -> Void

  let node: NodeAddress

  /// The size of a request: few enough operations that a node accepts all of them while it waits for other nodes.
  private static var maximum: (operations: Int, bytes: Int) { (1000, 512 << 10) }

  /// - Parameter operations: JSON objects.
  /// - Throws: if a request fails as a whole, or the cluster stays unavailable or is out of memory.
  func send(_ operations: [[UInt8]], completion: Completion) throws {
    var start = 0
    while start < operations.count {
      var (end, bytes) = (start + 1, operations[start].count)
      while end < min(operations.count, start + Self.maximum.operations), bytes < Self.maximum.bytes {
        bytes += operations[end].count
        end += 1
      }
      try send(Array(start..<end), of: operations, completion)
      start = end
    }
  }

  private func send(_ indices: [Int], of operations: [[UInt8]], _ completion: Completion) throws {
    let target = try node.target("/v1/batch")
    let deadline = Clock.monotonic() + UInt64(Retry.patience) * 1_000_000_000
    var pending = indices
    var progress = ProgressLine()
    defer { progress.clear() }
    while !pending.isEmpty {
      var body: [UInt8] = []
      for index in pending {
        body.append(UInt8(ascii: body.isEmpty ? "[" : ","))
        body += operations[index]
      }
      body.append(UInt8(ascii: "]"))
      let response = try Retry.untilAnswered(wasReached: true) { try target.request("POST", body: body) }
      if response.status == 413 {
        // The node's limits are lower than the defaults.
        guard pending.count > 1 else { return completion(pending[0], 413, problemDetail(response.body)) }
        try send(Array(pending[..<(pending.count / 2)]), of: operations, completion)
        return try send(Array(pending[(pending.count / 2)...]), of: operations, completion)
      }
      pending = try read(response, pending, mayRetry: Clock.monotonic() < deadline, completion)
      guard !pending.isEmpty else { return }
      progress.show(Retry.waitingMessage)
      usleep(50_000)
    }
  }

  /// Reports the results, and returns the operations to retry.
  private func read(_ response: HTTPResponse, _ sent: [Int], mayRetry: Bool, _ completion: Completion) throws -> [Int] {
    try response.readJSON(from: node.authority) { results in
      var elements = results.elements()
      var retries: [Int] = []
      var failure: String?
      for index in sent {
        var members = elements.next()?.members()
        var (status, detail) = (0, "")
        while let member = members?.next() {
          if member.name.isString("status") { status = Int(member.value.integer ?? 0) }
          if member.name.isString("detail") { detail = member.value.plainText ?? "" }
        }
        switch status {
        case 0: failure = "the response from \(node) has no result for some operations."
        case 429, 503, 504: if mayRetry { retries.append(index) } else { failure = detail }
        case 500...: failure = detail
        default: completion(index, status, detail)
        }
      }
      if let failure { throw ClientFailure(description: failure) }
      return retries
    }
  }
}
