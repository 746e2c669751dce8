import Engine
import KVClientCore
import Testing

@testable import Simulator

/// Programs that use the client library in clusters under faults, beside clients of HTTP.
@Suite struct LibraryTests {
  /// Some seconds of many faults.
  private func options(_ seed: UInt64) -> SimulationOptions {
    var options = SimulationOptions.harsh(seed)
    options.seconds = 8
    options.clients = 2
    options.libraries = 2
    options.streamCorruption = 2
    return options
  }

  @Test("what the library tells its callers is true under faults", arguments: 1...8 as ClosedRange<UInt64>)
  func promises(_ seed: UInt64) {
    let report = World.run(options(seed))
    #expect(report.violation == nil, "seed \(seed)")
    #expect(report.operations > 100 && report.undecided == 0)
  }

  @Test("partitions of a founder that died at once become available under leaders that joined later")
  func deadFounderWithoutAddress() {
    var options = SimulationOptions.wholeSwarm(7_400_059)
    options.libraries = 3
    #expect(World.run(options).violation == nil)
  }

  @Test("without faults the library's operations have results at once")
  func calm() {
    var options = SimulationOptions.calmWhole(hosts: 3, seconds: 4)
    options.libraries = 2
    let report = World.run(options, trace: true)
    #expect(report.violation == nil)
    let own = report.trace.filter { $0.dropFirst(10).hasPrefix("l") && $0.contains(" → ") }
    #expect(own.count > 50 && !own.contains { $0.contains("refused") || $0.contains("unknown") })
  }

  #if DEBUG
    /// Bugs of the library, and the promises that they break.
    static let plants: [(mutation: ClientMutation, catchers: Set<Violation.Invariant>)] = [
      (.repeatsBlindly, [.linearizable]), (.forgetsSent, [.linearizable]), (.forgetsWrites, [.ownWrites]),
    ]

    @Test("a planted bug of the library breaks a promise", arguments: plants.indices)
    func planted(_ place: Int) {
      let (mutation, catchers) = Self.plants[place]
      expectCaught("\(mutation)", by: catchers, seeds: 1..<400) { seed in
        var options = options(seed)
        options.clientMutation = mutation
        return options
      }
    }
  #endif
}
