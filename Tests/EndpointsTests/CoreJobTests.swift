import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Wire

@Suite("Requests that workers serve")
struct CoreJobTests {
  private func send(_ node: TestNode, _ target: String, _ body: String = "", _ fields: String...) -> TestClient {
    let sender = node.connect()
    sender.send(request("POST", target, fields, Array(body.utf8)))
    node.settle()
    return sender
  }

  /// Ends all connections, and waits until workers are forgotten.
  private func end(_ node: TestNode) {
    for client in node.clients { client.reset() }
    node.advance(80_000)
    node.checkAtRest()
    #expect(node.cores[0].operations.jobs.isEmpty && node.cores[0].state.pools.isEmpty)
  }

  @Test(
    "a worker gets a request with the key's value, changes it, and its reply reaches the sender", arguments: [1, 3])
  func simplest(cores: Int) {
    let node = TestNode(cores: cores)
    #expect(node.ask("PUT", "/v1/maps/users/42", body: "1").status == 201)
    let none = node.ask("POST", "/v1/maps/users/42?send=add", body: "5")
    #expect(none.status == 503 && none.text.contains("there is no worker for requests of this type"))
    let worker = TestWorker(node)
    worker.ask()
    node.settle()
    let sender = send(node, "/v1/maps/users/42?send=add", "5")
    worker.read()
    #expect(worker.job?.member("type") == "add" && worker.job?.member("key") == "42")
    #expect(worker.job?.member("body") == "5" && worker.job?.member("value") == "1")
    #expect(sender.takeAnswers().isEmpty)
    worker.finish(#"{"value":"6","reply":"it is 6"}"#)
    node.settle()
    #expect(worker.read() == [204])
    let reply = sender.takeAnswers().first
    #expect(reply?.status == 200 && reply?.text == "it is 6" && reply?["content-type"]?.hasPrefix("text/plain") == true)
    let value = node.ask("GET", "/v1/maps/users/42")
    #expect(value.text == "6" && value["etag"] == reply?["etag"])
    end(node)
  }

  @Test("a worker may remove the key, leave it, or refuse the request")
  func changes() {
    let node = TestNode(cores: 2)
    let worker = TestWorker(node)
    func serve(_ answer: String) -> Answer? {
      worker.ask()
      node.settle()
      let sender = send(node, "/v1/maps/users/a?send=add")
      worker.read()
      worker.finish(answer)
      node.settle()
      #expect(worker.read() == [204])
      return sender.takeAnswers().first
    }
    #expect(serve(#"{"value":{"n":1},"status":201,"ttl":"1m"}"#)?.status == 201)
    let value = node.ask("GET", "/v1/maps/users/a")
    #expect(value.text == #"{"n":1}"# && value["content-type"] == "application/json" && value["kvd-ttl"] != nil)
    let reply = serve(#"{"reply":[1,2]}"#)
    #expect(reply?.text == "[1,2]" && reply?["content-type"] == "application/json" && reply?["etag"] == value["etag"])
    let refusal = serve(#"{"status":403,"reply":"the password is wrong"}"#)
    #expect(refusal?.status == 403 && refusal?.text.contains("the password is wrong") == true)
    let long = serve("{\"status\":500,\"reply\":\"\(String(repeating: "ä", count: 400))\"}")
    #expect(long?.text.contains("\"" + String(repeating: "ä", count: 150) + "\"") == true)
    #expect(serve(#"{"status":204,"reply":"nobody reads this"}"#)?.status == 204)
    #expect(node.ask("GET", "/v1/maps/users/a").text == #"{"n":1}"#)
    #expect(serve(#"{"value":null,"reply":"gAE=","base64":true}"#)?.body == [0x80, 1])
    #expect(node.ask("GET", "/v1/maps/users/a").status == 404)
    end(node)
  }

  @Test("requests for a key are done one after the other, in their order, and those for others at the same time")
  func order() {
    let node = TestNode(cores: 1)
    let workers = (0..<3).map { _ in TestWorker(node) }
    for worker in workers { worker.ask() }
    node.settle()
    var senders = (1...3).map { send(node, "/v1/maps/users/a?send=add", "\($0)") }
    senders.append(send(node, "/v1/maps/users/b?send=add", "4"))
    for worker in workers { worker.read() }
    #expect(workers.compactMap { $0.job?.member("body") } == ["1", "4"])
    for number in 2...3 {
      workers[0].finish(#"{"value":"\#(number)"}"#)
      workers[0].ask()
      node.settle()
      workers[0].read()
      workers[2].read()
      // The one that has waited longest gets the next.
      let next = workers[2].job ?? workers[0].job
      #expect(next?.member("body") == "\(number)" && next?.member("value") == "\(number)")
      if workers[2].job != nil { break }
    }
    end(node)
  }

  @Test("a request goes to another worker when one takes too long, whose late answer is refused")
  func hangingWorker() {
    let node = TestNode(cores: 2)
    let (slow, quick) = (TestWorker(node), TestWorker(node, core: 1))
    slow.ask()
    node.settle()
    let sender = send(node, "/v1/maps/users/a?send=add")
    slow.read()
    quick.ask()
    node.advance(9_000)
    quick.read()
    #expect(slow.job != nil && quick.job == nil)
    node.advance(1_100)
    quick.read()
    #expect(quick.job != nil && quick.job?.ticket != slow.job?.ticket)
    slow.finish(#"{"value":"slow"}"#)
    node.settle()
    #expect(slow.read() == [409])
    quick.finish(#"{"value":"quick","reply":"done"}"#)
    node.settle()
    #expect(quick.read() == [204] && sender.takeAnswers().first?.text == "done")
    // Neither may say it again.
    for worker in [slow, quick] { worker.finish(#"{"value":"again"}"#) }
    node.settle()
    #expect(slow.read() == [409] && quick.read() == [409])
    #expect(node.ask("GET", "/v1/maps/users/a").text == "quick")
    end(node)
  }

  @Test("a change that the worker didn't know of isn't lost: the request is given out again")
  func changedMeanwhile() {
    let node = TestNode(cores: 1)
    let worker = TestWorker(node)
    worker.ask()
    node.settle()
    let sender = send(node, "/v1/maps/users/a?send=add")
    worker.read()
    #expect(worker.job?.member("value") == nil)
    _ = node.ask("PUT", "/v1/maps/users/a", body: "10")
    worker.addOne()
    worker.ask()
    node.settle()
    #expect(worker.read() == [409] && sender.takeAnswers().isEmpty)
    worker.addOne()
    node.settle()
    #expect(worker.read() == [204] && sender.takeAnswers().first?.text == "11")
    #expect(node.ask("GET", "/v1/maps/users/a").text == "11")
    end(node)
  }

  @Test("a request that is repeated with its idempotency key is done once")
  func once() {
    let node = TestNode(cores: 2)
    let worker = TestWorker(node)
    worker.ask()
    node.settle()
    let first = send(node, "/v1/maps/users/a?send=add", "", "Idempotency-Key: 7")
    let second = send(node, "/v1/maps/users/a?send=add", "", "Idempotency-Key: 7")
    worker.read()
    worker.addOne()
    worker.ask()
    node.settle()
    worker.read()
    // It was accepted before the first was done.
    worker.addOne()
    node.settle()
    let answers = [first, second].compactMap { $0.takeAnswers().first }
    #expect(answers.map(\.text) == ["1", "1"] && answers.last?["idempotency-replayed"] == "true")
    let third = send(node, "/v1/maps/users/a?send=add", "", "Idempotency-Key: 7").takeAnswers().first
    #expect(third?.text == "1" && third?["idempotency-replayed"] == "true")
    #expect(send(node, "/v1/maps/users/a?send=add", "x", "Idempotency-Key: 7").takeAnswers().first?.status == 422)
    #expect(node.ask("GET", "/v1/maps/users/a").text == "1")
    end(node)
  }

  @Test("a sender may wait for the reply, for the request to be accepted, or for nothing")
  func answers() {
    let node = TestNode(cores: 1)
    #expect(send(node, "/v1/maps/users/a?send=add&answer=none").takeAnswers().map(\.status) == [202])
    #expect(send(node, "/v1/maps/users/a?send=add&answer=ack").takeAnswers().map(\.status) == [503])
    let worker = TestWorker(node)
    worker.ask()
    node.settle()
    #expect(send(node, "/v1/maps/users/a?send=add&answer=ack").takeAnswers().map(\.status) == [202])
    #expect(send(node, "/v1/maps/users/a?send=add&answer=none").takeAnswers().map(\.status) == [202])
    for _ in 0..<2 {
      worker.read()
      worker.addOne()
      worker.ask()
      node.settle()
    }
    #expect(node.ask("GET", "/v1/maps/users/a").text == "2")
    end(node)
  }

  @Test("senders hear when nobody serves them in time, and workers when there is nothing to do")
  func patience() {
    let node = TestNode(cores: 1)
    let worker = TestWorker(node)
    worker.ask(wait: "2s")
    node.advance(1_900)
    #expect(worker.read().isEmpty)
    node.advance(200)
    #expect(worker.read() == [204])
    let sender = send(node, "/v1/maps/users/a?send=add&timeout=3s")
    node.advance(2_900)
    #expect(sender.takeAnswers().isEmpty)
    node.advance(200)
    #expect(sender.takeAnswers().first?.text.contains("no worker finished the request in time") == true)
    // A worker that doesn't ask any more is forgotten.
    node.advance(20_000)
    #expect(send(node, "/v1/maps/users/a?send=add").takeAnswers().map(\.status) == [503])
    end(node)
  }

  @Test("nothing is given to a worker whose connection is gone")
  func goneWorker() {
    let node = TestNode(cores: 2)
    let (gone, other) = (TestWorker(node), TestWorker(node, core: 1))
    gone.ask()
    node.settle()
    gone.client.reset()
    other.ask()
    node.settle()
    let sender = send(node, "/v1/maps/users/a?send=add")
    other.read()
    other.addOne()
    node.settle()
    #expect(sender.takeAnswers().first?.text == "1")
    end(node)
  }

  @Test("what waits for workers is bounded")
  func bounds() {
    var limits = TestNode.limits
    limits.jobs = 3
    let node = TestNode(limits: limits)
    TestWorker(node).ask()
    node.settle()
    let statuses = (0..<5).flatMap {
      send(node, "/v1/maps/users/\($0)?send=add&answer=ack").takeAnswers().map(\.status)
    }
    #expect(statuses == [202, 202, 202, 429, 429])
    end(node)
  }

  @Test("sending and serving requests take the right to write the map")
  func rights() {
    let node = TestNode()
    let hash = BeaconKey { bytes in
      BeaconCode(
        first: xxh3(bytes.baseAddress, count: bytes.count, seed: 1),
        last: xxh3(bytes.baseAddress, count: bytes.count, seed: 2))
    }
    let tokens = [("reader", AccessRole.read, ""), ("writer", .write, "users"), ("other", .write, "shop")].map {
      AccessTable.Token(text: Array($0.0.utf8), role: $0.1, prefixes: $0.2.isEmpty ? [] : [Array($0.2.utf8)])
    }
    node.turn(0) { $0.adopt(AccessTable(tokens, hash: hash)) }
    for (method, target, status) in [
      ("POST", "/v1/maps/users/a?send=add", 503), ("POST", "/v1/maps/users?done=1-1-1", 409),
      ("GET", "/v1/maps/users?handle=-", 400),
    ] {
      let body = method == "POST" ? "{}" : nil
      #expect(node.ask(method, target, body: body).status == 401)
      #expect(node.ask(method, target, "Authorization: Bearer writer", body: body).status == status, "\(target)")
      for token in ["reader", "other"] {
        #expect(node.ask(method, target, "Authorization: Bearer \(token)", body: body).status == 403, "\(target)")
      }
    }
    end(node)
  }

  @Test("what isn't understood is refused, and harms nobody")
  func refusals() {
    let node = TestNode()
    #expect(node.ask("PUT", "/v1/maps/c", body: "{\"mode\":\"cache\"}").status == 200)
    for target in [
      "users/a?send=", "users/a?send=a/b", "users/a?send=add&answer=1", "users/a?send=add&ttl=1m", "c/a?send=add",
      "users/a?answer=ack", "users/a?send=add&at=/b", "users/a?send=add&op=incr",
    ] {
      #expect(node.ask("POST", "/v1/maps/\(target)", body: "").status == 400, "\(target)")
    }
    #expect(node.ask("PUT", "/v1/maps/users/a?send=add", body: "").status == 400)
    for query in ["handle=", "handle=-", "handle=add&wait=x", "handle=add&limit=1"] {
      #expect(node.ask("GET", "/v1/maps/users?\(query)").status == 400, "\(query)")
    }
    for query in ["", "?done=1", "?done=1-1-1&x=1", "?done=1025-1-1"] {
      #expect(node.ask("POST", "/v1/maps/users\(query)", body: "{}").status == 400, "\(query)")
    }
    for body in [
      "", "[]", "{\"x\":1}", "{\"status\":600}", "{\"status\":0}", "{\"status\":403,\"value\":1}", "{\"ttl\":\"x\"}",
      "{\"reply\":\"%\",\"base64\":true}",
    ] {
      #expect(node.ask("POST", "/v1/maps/users?done=1-1-1", body: body).status == 400, "\(body)")
    }
    #expect(node.ask("POST", "/v1/maps/users?done=1-1-1", body: "{}").status == 409)
    end(node)
  }
}
