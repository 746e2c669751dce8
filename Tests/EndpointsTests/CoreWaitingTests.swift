import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import EngineTestSupport
@testable import Topology

/// What the faces of a node say that waits for its cluster, or whose cluster isn't the only one of its name.
@Suite("The faces of a node") struct CoreWaitingTests {
  @Test("say what it waits for and what helps")
  func waiting() {
    var street = Street()
    street.start(join: [0, 1, 2])
    street.run(milliseconds: 1000)
    let node = TestNode(id: (1, 0))
    node.adopt(ClusterView(street.nodes[0]))
    for target in ["/", "/readyz?verbose", "/v1/cluster"] {
      let text = node.ask("GET", target).text
      #expect(text.contains("1 of 3 nodes") && text.contains("Start them"), "\(target): \(text)")
    }
    #expect(node.ask("GET", "/readyz").status == 503)
  }

  @Test("name nodes with another key")
  func otherKey() throws {
    var street = Street()
    street.start(key: 1)
    try street.run { $0.areOne([0]) }
    street.start()
    street.run(milliseconds: 3000)
    let node = TestNode(id: (1, 0))
    node.adopt(ClusterView(street.nodes[0]))
    let answer = node.ask("GET", "/readyz?verbose")
    #expect(answer.status == 200 && answer.text.contains("[!]key: A node at \(Street.address(1))"))
  }

  @Test(
    "say that clients should use the other one of two clusters, and the node isn't ready", arguments: [false, true])
  func rivals(hasData: Bool) throws {
    var street = Street()
    street.start()
    try street.run { $0.areOne([0]) }
    let node = TestNode(id: (1, 0))
    node.adopt(ClusterView(street.nodes[0]))
    #expect(node.ask("GET", "/readyz").status == 200)
    let higher = ClusterID(high: .max, low: 0)
    let seniority = Seniority(higher, isWritten: hasData, hasOnlyRestoredData: false, origin: 0)
    _ = street.nodes[0].rivals.note(
      higher, isWritten: hasData, isLed: true, size: 2, seniority: seniority, Street.address(4), street.now)
    node.adopt(ClusterView(street.nodes[0]))
    let answer = node.ask("GET", "/readyz?verbose")
    #expect(answer.status == (hasData ? 503 : 200))
    #expect(answer.text.contains(hasData ? "should use that one" : "should use this one"))
    #expect(node.ask("GET", "/readyz").status == answer.status)
    #expect(node.ask("GET", "/v1/cluster").text.contains("\"members\":2"))
    street.nodes[0].rivals.forget(street.now + ClusterLimits.rivalLead + 1)
    node.adopt(ClusterView(street.nodes[0]))
    let later = node.ask("GET", "/readyz?verbose")
    #expect(later.status == 200 && later.text.contains("is silent now") && !later.text.contains("restart"))
  }
}
