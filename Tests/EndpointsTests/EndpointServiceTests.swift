import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("The injected endpoints")
struct EndpointServiceTests {
  @Test("a core calls its endpoints in each turn only while tasks exist")
  func idle() {
    let node = TestNode(cores: 1)
    var states = [node.cores[0].tasks.areInUse]
    let client = node.connect()
    client.send(request("GET", "/v1/maps/m?handle=t&wait=1"))
    node.settle()
    states.append(node.cores[0].tasks.areInUse)
    // The worker's pool outlives its last request.
    node.advance(1000 + 5 * node.cores[0].limits.jobTimeout)
    #expect(node.ask("GET", "/k").status == 404)
    states.append(node.cores[0].tasks.areInUse)
    #expect(states == [false, true, false])
  }
}
