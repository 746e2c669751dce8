import CommandSupport

/// The sample data of the demo, and a light load that changes it.
struct DemoWorkload {
  private var step = 0

  private static var users: [(key: String, name: String, city: String)] {
    [
      ("ada", "Ada Lovelace", "London"), ("alan", "Alan Turing", "Manchester"), ("barbara", "Barbara Liskov", "Boston"),
      ("edsger", "Edsger Dijkstra", "Austin"), ("grace", "Grace Hopper", "New York"),
    ]
  }
  private static var products: [String] { ["tea", "coffee", "cocoa", "juice"] }

  /// Stores the sample data. May be repeated.
  static func seed(_ node: NodeAddress) throws {
    var writes = [
      ("/greeting", "\(Entry.textType)", "hello, world"), ("/visits", "\(Entry.textType)", "0"),
      ("/v1/maps/sessions", "\(Entry.jsonType)", #"{"ttl":"30s"}"#),
      ("/v1/logs/orders", "\(Entry.jsonType)", #"{"keep":{"messages":1000}}"#),
    ]
    writes += users.map {
      ("/v1/maps/users/\($0.key)", "\(Entry.jsonType)", #"{"name":"\#($0.name)","city":"\#($0.city)"}"#)
    }
    for (path, type, body) in writes {
      let response = try Retry.untilAnswered {
        try node.target(path).request("PUT", body: Array(body.utf8), fields: ["Content-Type: \(type)"], patience: 10)
      }
      guard response.status < 300 else { throw response.failure(from: node.authority) }
    }
  }

  /// Sends the next few requests to one of the nodes. Failures are expected while a node is down.
  mutating func advance(_ nodes: [DemoNode]) {
    guard !nodes.isEmpty else { return }
    step += 1
    let node = nodes[step % nodes.count].address
    func send(_ method: String, _ path: String, json: String? = nil) {
      // The short timeout keeps the demo responsive during a failover.
      _ = try? node.target(path + "timeout=100ms").request(
        method, body: Array((json ?? "").utf8), fields: json == nil ? [] : ["Content-Type: \(Entry.jsonType)"],
        patience: 1)
    }
    let user = Self.users[step % Self.users.count].key
    send("GET", "/v1/maps/users/\(user)?")
    send("POST", "/visits?op=incr&")
    guard step % 7 == 0 else { return }
    send("PUT", "/v1/maps/sessions/session-\(step / 7)?", json: #"{"user":"\#(user)"}"#)
    let product = Self.products[step % Self.products.count]
    send("POST", "/v1/logs/orders?", json: #"{"user":"\#(user)","product":"\#(product)"}"#)
  }
}
