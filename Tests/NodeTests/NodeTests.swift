import ControlPlane
import ServerWire
import Testing
import Topology
import Wire

@testable import Node

/// A node that is alone, without cores.
@Suite struct NodeTests {
  let id = NodeID(high: 1, low: 2)
  var now: UInt64 = 1_000_000_000

  func node(disk: OpenedDisk? = nil) -> Node {
    let control = ControlPlane(
      NodeIdentity(id: id, name: "n"), settings: ClusterSettings(), key: nil, now: now, wall: 0)
    return Node(control, settings: NodeSettings(), disk: disk, seed: 1, now: now)
  }

  mutating func run(_ node: Node, seconds: UInt64) {
    let end = now + seconds * 1_000_000_000
    while now < end {
      node.tick(now: now, wall: now / 1_000_000)
      node.control.effects = []
      now = min(max(node.deadline, now + 1_000_000), end)
    }
  }

  var unverified: OpenedDisk {
    var inventory = OpenedDisk()
    inventory.saved.directory = 7
    inventory.saved.unread = .snapshot(SnapshotRank(generation: 5, time: .max))
    return inventory
  }

  @Test("it founds a cluster, and says at a signal that the data ends with it")
  mutating func lifecycle() {
    let node = node()
    #expect(node.phase == .seeking)
    run(node, seconds: 3)
    #expect(node.phase == .serving && node.takeOutput().isViewUrgent)
    node.handle(.firstWrite, now: now)
    run(node, seconds: 1)
    node.leave(now: now)
    #expect(node.phase == .stopped(.stopped(discardsData: true)) && node.deadline == .max)
  }

  @Test("it founds none while it verifies its snapshot, and reports a disk that does not respond")
  mutating func verifying() {
    let node = node(disk: unverified)
    run(node, seconds: 9)
    #expect(node.takeOutput().disk == [.start(.verify)])
    #expect(node.view.waiting == .verifyingSnapshot && node.view.saving?.failure == nil)
    run(node, seconds: 2)
    #expect(node.phase == .seeking && node.view.saving?.failure == "the disk does not respond")
  }

  @Test("it founds none before its directory is open, and stops announcing itself if the disk hangs")
  mutating func opening() {
    let node = node(disk: .opening)
    run(node, seconds: 9)
    node.handle(.command(.recover(.abandon)), now: now)
    #expect(node.view.waiting == .openingDirectory && node.deadline < .max)
    run(node, seconds: 2)
    #expect(node.phase == .seeking && node.deadline == .max && node.takeOutput().lines.count == 1)
    node.handle(.opened(unverified), now: now)
    run(node, seconds: 9)
    #expect(node.takeOutput().disk == [.start(.verify)] && node.view.waiting == .verifyingSnapshot)
  }

  @Test("it ends if the file to restore is invalid")
  mutating func invalidFile() {
    let node = node(disk: unverified)
    run(node, seconds: 1)
    node.handle(.failed("not a snapshot"), now: now)
    #expect(node.ending == .failed("not a snapshot"))
  }

  @Test("the cores' reports are combined, and a departure waits for all of them")
  func inbox() {
    var (inbox, departure) = (ReportInbox(cores: 2), Departure())
    departure.keys = 2
    for core in 0..<2 {
      inbox.add(.storedBytes(10), core: core)
      inbox.add(.departure(departure), core: core)
      let totals = inbox.take().map { report in
        if case .storedBytes(let count) = report {
          count
        } else if case .departure(let sum) = report {
          sum.keys
        } else {
          0
        }
      }
      #expect(totals == (core == 0 ? [10] : [20, 4]))
    }
  }
}
