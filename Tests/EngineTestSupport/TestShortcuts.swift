import Testing

@testable import Basics
@testable import Engine
@testable import Topology
@testable import Wire

extension TestCluster {
  /// Changes a map's settings in the topology, and tells all nodes.
  func set(_ map: String, _ body: (inout MapSettings) -> Void) {
    var settings = topology.settings(of: Array(map.utf8))
    body(&settings)
    apply(.setMap(MapEntry(name: Array(map.utf8), settings: settings)))
    publish()
    settle()
    advance(100)
  }
}

extension TestNode {
  /// Operations that were sent on to another node so far, over all cores.
  var relayed: UInt64 { (0..<count).reduce(0) { $0 + cores[$1].shard.metrics.value(.relayed) } }
}

/// Sends a request to a node of a cluster and lets everything come to rest.
func send(
  _ cluster: TestCluster, _ node: Int, _ method: String, _ target: String, _ body: String? = nil
) -> [Answer] {
  let client = cluster.nodes[node].connect()
  client.send(request(method, target, body: body))
  cluster.settle()
  defer {
    client.end()
    cluster.settle()
  }
  return client.takeAnswers(isHead: method == "HEAD")
}

extension String {
  /// How often a text occurs.
  func components(of text: String) -> Int {
    let (bytes, wanted) = (Array(utf8), Array(text.utf8))
    var found = 0
    var at = 0
    while at + wanted.count <= bytes.count {
      if bytes[at] == wanted[0] && bytes[at..<at + wanted.count].elementsEqual(wanted) {
        found += 1
        at += wanted.count
      } else {
        at += 1
      }
    }
    return found
  }
}

/// Where `wanted` first occurs in `bytes`. The generic searches of the standard library are slow in unoptimized tests.
func firstOffset(of wanted: [UInt8], in bytes: [UInt8]) -> Int? {
  stride(from: 0, through: bytes.count - wanted.count, by: 1).first { bytes[$0...].starts(with: wanted) }
}
