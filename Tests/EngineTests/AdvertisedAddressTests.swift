import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology

@Suite("Advertised addresses")
struct AdvertisedAddressTests {
  private func details(http: String, zone: String = "") -> TopologyCommand.Details {
    var details = TopologyCommand.Details(memory: 1, replicas: 3, version: "0.4.0", zone: zone)
    details.advertised.http = http
    details.advertised.binary = http
    return details
  }

  @Test("commands carry them, and fit a log entry at the maximum length", arguments: ["", "z"])
  func commands(zone: String) throws {
    let longest = String(repeating: "h", count: AdvertisedAddresses.maximumLength)
    let command = TopologyCommand.describe(
      ControlGroup.id(0), details(http: longest, zone: String(repeating: zone, count: 255)))
    #expect(command.encoded()[0] == 21 && command.encoded().count <= 1000)
    #expect(try TopologyCommand(decoding: command.encoded()) == command)
    let injected = TopologyCommand.describe(ControlGroup.id(0), details(http: "a\r\nb", zone: zone))
    #expect(throws: BeaconError.malformed) { try TopologyCommand(decoding: injected.encoded()) }
  }

  @Test("the topology takes them from level 3 on, and its snapshot keeps them")
  func snapshots() throws {
    var topology = TestCluster(3).topology
    let id = try #require(topology.members[1]).id
    let command = TopologyCommand.describe(id, details(http: "n2.example.com:80"))
    topology.level = 2
    let isAppliedEarly = topology.change(command)
    topology.level = 3
    let isApplied = topology.change(command)
    #expect(!isAppliedEarly && isApplied)
    #expect(try Topology(decoding: topology.encoded()).member(id)?.clientHTTP == "n2.example.com:80")
    topology.level = 2
    #expect(throws: BeaconError.malformed) { try Topology(decoding: topology.encoded()) }
  }

  @Test("a ring page appends them to the bytes that older clients read")
  func ringPage() {
    var page = RingPage(cluster: UniqueID(high: 1, low: 2), version: 3)
    page.nodes = (0..<2).map { RingPage.Node(id: ControlGroup.id($0), address: PeerAddress(v4: 1, port: 2), name: []) }
    page.owners = [UInt16](repeating: 1, count: partitionCount)
    let plain = page.bytes
    page.nodes[1].advertised = "b:1"
    #expect(page.bytes == plain + [0, 3] + "b:1".utf8)
    #expect(page.bytes.withUnsafeBytes { RingPage($0) } == page)
    #expect(page.bytes.dropLast().withUnsafeBytes { RingPage($0) } == nil)
    #expect(page.nodes.map(\.clientAddresses) == [["0.0.0.1:2"], ["b:1", "0.0.0.1:2"]])
  }
}
