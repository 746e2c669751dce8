import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// Combines the reports of a node's cores, so that the node gets one of each kind for all of them.
package struct ReportInbox: Sendable {
  private var wantsFirstWrite = false
  /// At most `ClusterLimits.mapRequests`. Whoever is dropped asks again.
  private var commands: [TopologyCommand] = []
  /// The latest report of each core, and whether any is new.
  private var partitionRequests: (byCore: [[PartitionRequest]], isNew: Bool)
  private var storedBytes: (byCore: [Int], isNew: Bool)
  private var departures: [Departure?]

  package init(cores: Int) {
    partitionRequests = (Array(repeating: [], count: cores), false)
    storedBytes = (Array(repeating: 0, count: cores), false)
    departures = Array(repeating: nil, count: cores)
  }

  /// Takes what one core reports about itself.
  package mutating func add(_ report: CoreReport, core: Int) {
    switch report {
    case .firstWrite: wantsFirstWrite = true
    case .command(let command): if commands.count < ClusterLimits.mapRequests { commands.append(command) }
    case .partitionRequests(let requests): (partitionRequests.byCore[core], partitionRequests.isNew) = (requests, true)
    case .storedBytes(let count): (storedBytes.byCore[core], storedBytes.isNew) = (count, true)
    case .departure(let departure): departures[core] = departure
    case .faults: preconditionFailure("faults are merged without a lock that a stalled core could hold")
    }
  }

  /// The reports for the whole node since the last call. A departure is repeated, once all cores have reported one.
  package mutating func take() -> [CoreReport] {
    var reports: [CoreReport] = exchange(&wantsFirstWrite, with: false) ? [.firstWrite] : []
    reports += exchange(&commands, with: []).map(CoreReport.command)
    if exchange(&partitionRequests.isNew, with: false) {
      reports.append(.partitionRequests(partitionRequests.byCore.flatMap { $0 }))
    }
    if exchange(&storedBytes.isNew, with: false) { reports.append(.storedBytes(storedBytes.byCore.reduce(0, +))) }
    if !departures.contains(nil) { reports.append(.departure(departures.reduce(Departure()) { $0 + $1! })) }
    return reports
  }
}

extension CoreReport {
  /// Whether something waits for the node to act on it.
  package var isUrgent: Bool {
    switch self {
    case .storedBytes, .departure: false
    case .firstWrite, .command, .partitionRequests, .faults: true
    }
  }
}
