import Testing

@testable import Basics
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Requests that workers serve, in a cluster")
struct CoreJobClusterTests {
  private func limits(jobTimeout: Int = 10_000) -> Limits {
    var limits = TestNode.limits
    limits.jobTimeout = jobTimeout
    return limits
  }

  private func end(_ cluster: TestCluster, after milliseconds: Int) {
    for node in cluster.nodes {
      for client in node.clients where !client.isPeer && !client.isOutbound { client.reset() }
    }
    cluster.advance(milliseconds)
    cluster.checkAtRest()
  }

  @Test("any worker gets requests for any key from any node", arguments: [1, 2])
  func anyNode(cores: Int) {
    let cluster = TestCluster(3, cores: cores, factor: 3)
    cluster.advance(200)
    let body = String(repeating: "x", count: 90_000)
    for workerNode in 0..<3 {
      let mine = TestWorker(cluster.nodes[workerNode], "default", core: cores - 1)
      for owner in 0..<3 {
        for core in 0..<cores {
          let key = cluster.key(of: owner, workerNode, core: core)
          mine.ask()
          cluster.advance(100)
          let sender = cluster.nodes[(workerNode + 1) % 3].connect()
          sender.send(request("POST", "/v1/maps/default/\(key)?send=add", body: body))
          cluster.advance(20)
          mine.read()
          #expect(mine.job?.member("key") == key && mine.job?.member("body") == body)
          mine.finish("{\"value\":\"\(body)\",\"reply\":\"\(body)\"}")
          cluster.advance(20)
          #expect(mine.read() == [204])
          let reply = sender.takeAnswers().first
          #expect(
            reply?.status == 200 && reply?.text == body && reply?["content-type"]?.hasPrefix("text/plain") == true)
          // Who sent it, and who served it, read what they wrote.
          for client in [sender, mine.client] { client.send(request("GET", "/\(key)")) }
          cluster.settle()
          #expect(sender.takeAnswers().first?.text == body && mine.client.takeAnswers().first?.text == body)
        }
      }
    }
    end(cluster, after: 80_000)
  }

  @Test("a job stays its worker's while the worker's node has no lease", arguments: [1, 2], [false, true])
  func withoutLease(cores: Int, isForLong: Bool) {
    let cluster = TestCluster(3, cores: cores, limits: limits(jobTimeout: 20_000), factor: 3)
    cluster.advance(200)
    let node = cluster.nodes[1]
    let worker = TestWorker(node, "default")
    worker.ask()
    cluster.advance(100)
    let sender = cluster.nodes[0].connect()
    sender.send(request("POST", "/v1/maps/default/\(cluster.key(of: 0, 0, core: cores - 1))?send=add", body: "x"))
    cluster.advance(20)
    worker.read()
    node.lease = 0
    cluster.advance(10)
    worker.finish(#"{"value":"1","reply":"done"}"#)
    cluster.advance(isForLong ? node.limits.clusterWait + 200 : 100)
    #expect(worker.read() == (isForLong ? [503] : []) && sender.receivedCount == 0)
    node.lease = .max
    if isForLong { worker.finish(#"{"value":"1","reply":"done"}"#) }
    cluster.advance(100)
    #expect(worker.read() == [204] && sender.takeAnswers().first?.text == "done")
    end(cluster, after: 80_000)
  }

  /// Somebody who sends one request until it is done.
  private struct Sender {
    let number: Int
    let key: String
    var client: TestClient
    var sum: String?
  }

  /// A job whose worker hangs, and the time when another one has it at the latest.
  private typealias Late = (job: TestWorker.Job, end: UInt64)

  /// Workers that sometimes hang, come late, or answer twice.
  private func act(_ worker: TestWorker, now: UInt64, _ late: inout [Late], _ chance: inout Chance) {
    worker.read()
    guard let job = worker.job else {
      // There was nothing to do for a while.
      if worker.isIdle { worker.ask(wait: "1s") }
      return
    }
    switch chance.below(20) {
    case 0: late.append((job, now + 450_000_000))
    case 1:
      worker.finish(#"{"value":"1000000"}"#, TestWorker.Job(text: job.text.replacing("-", with: "-1")))
      worker.addOne()
    case 2:
      worker.addOne()
      worker.finish(#"{"value":"1000000"}"#, job)
    default: worker.addOne()
    }
    if let old = late.first, old.end <= now {
      late.removeFirst()
      worker.finish(#"{"value":"1000000"}"#, old.job)
    }
    worker.ask(wait: "1s")
  }

  @Test("each request counts once, whatever workers do, though owners change", arguments: [1, 2])
  func countsOnce(seed: UInt64) {
    let cluster = TestCluster(3, cores: 2, limits: limits(jobTimeout: 400), seed: seed, factor: 3)
    var chance = Chance(seed: seed)
    cluster.advance(200)
    let workers = (0..<4).map { TestWorker(cluster.nodes[$0 % 3], core: $0 % 2) }
    for worker in workers { worker.ask(wait: "1s") }
    cluster.advance(100)
    var late: [Late] = []
    var senders: [Sender] = []
    func post(_ sender: Sender) {
      sender.client.send(
        request("POST", "/v1/maps/users/\(sender.key)?send=add", "Idempotency-Key: \(sender.number)", body: "x"))
    }
    let (count, keys) = (40, 4)
    var (steps, down): (Int, Int?) = (0, nil)
    while senders.count < count || senders.contains(where: { $0.sum == nil }) {
      steps += 1
      guard steps < 6_000 else {
        Issue.record("\(senders.count { $0.sum == nil }) requests aren't served")
        return
      }
      if senders.count < count, senders.count(where: { $0.sum == nil }) < 12 {
        senders.append(
          Sender(
            number: senders.count, key: "k\(chance.below(keys))", client: cluster.nodes[chance.below(3)].connect()))
        post(senders.last!)
      }
      cluster.advance(5)
      for worker in workers { act(worker, now: cluster.nodes[0].monotonic, &late, &chance) }
      for index in senders.indices where senders[index].sum == nil {
        guard let answer = senders[index].client.takeAnswers().first else { continue }
        if answer.status == 200 { senders[index].sum = answer.text } else { post(senders[index]) }
        #expect([200, 503, 504].contains(answer.status), "\(answer.text)")
      }
      guard steps == 15 || steps == 60 else { continue }
      if let node = down {
        cluster.apply(.setState(NodeID(high: UInt64(node + 1), low: 7), .active))
        down = nil
      } else {
        down = chance.below(3)
        cluster.apply(.setState(NodeID(high: UInt64(down! + 1), low: 7), .down))
      }
      cluster.publish()
      cluster.govern()
    }
    if let node = down {
      cluster.apply(.setState(NodeID(high: UInt64(node + 1), low: 7), .active))
      cluster.publish()
      cluster.govern()
    }
    var sum = 0
    for key in 0..<keys {
      let reader = cluster.nodes[0].connect()
      reader.send(request("GET", "/v1/maps/users/k\(key)?read=committed"))
      cluster.advance(100)
      let value = reader.takeAnswers().first.flatMap { Int($0.text) } ?? 0
      // Each sender was told another sum.
      let told = senders.filter { $0.key == "k\(key)" }.compactMap { $0.sum.flatMap { Int($0) } }.sorted()
      #expect(value == told.count && told.indices.allSatisfy { told[$0] == $0 + 1 }, "k\(key): \(told)")
      sum += value
    }
    #expect(sum == count)
    end(cluster, after: 3_000)
  }
}
