#if DEBUG
  import Testing

  @testable import Simulator

  /// The seed that last exposed each planted bug. A change of timing in the engine can invalidate one: the test then
  /// searches, and prints the line to put here.
  private let plantedSeeds: [String: UInt64] = [
    "activatesEarly": 2,
    "answersBackwards": 1,
    "appendsBlindly": 6,
    "choosesEarly": 15,
    "commitsEarly": 3,
    "comparesOffsets": 100,
    "expiresEarly": 1,
    "fencesEarly": 4,
    "forgetsNewFactor": 4,
    "forgetsNothing": 1,
    "forgetsRevision": 11,
    "forgetsSent": 3,
    "forgetsWakeUp": 666,
    "forgetsWrites": 7,
    "foundsBesideData": 2,
    "foundsBesides": 1,
    "foundsInMinority": 1,
    "grantsBlindly": 1,
    "ignoresDestination": 1,
    "keepsCopies": 1,
    "keepsIdentity": 28,
    "keepsSurplus": 1,
    "keepsVersions": 1,
    "leasesForever": 1,
    "losesInSnapshots": 1,
    "neverExpires": 1,
    "neverResends": 1,
    "pingsEverybody": 1,
    "placesWithoutZones": 1,
    "promisesTwice": 16,
    "relaysOn": 3,
    "repeatsBlindly": 16,
    "repeatsMessages": 5,
    "resetsVersions": 1,
    "reusesEpochs": 1,
    "sendsTwice": 1,
    "showsUncommitted": 1,
    "shrinksEarly": 1,
    "skipsChanges": 3,
    "splitsBatches": 13,
    "takesOldEpochs": 1,
    "takesReplays": 1,
    "votesForStaleLogs": 4,
    "votesTwice": 13,
  ]

  /// Expects one of these invariants to catch a planted bug: with its remembered seed, or else with one of `seeds`.
  func expectCaught(
    _ bug: String, by catchers: Set<Violation.Invariant>, seeds: Range<UInt64>,
    sourceLocation: SourceLocation = #_sourceLocation, options: (UInt64) -> SimulationOptions
  ) {
    let remembered = plantedSeeds[bug]
    var others: [Violation] = []
    for seed in [remembered].compactMap(\.self) + seeds.filter({ $0 != remembered }) {
      guard let violation = World.run(options(seed)).violation else { continue }
      if catchers.contains(violation.invariant) {
        if seed != remembered { print("new seed for PlantedSeeds.swift: \"\(bug)\": \(seed),") }
        return
      }
      others.append(violation)
    }
    Issue.record("\(bug) is not caught; caught by others: \(others)", sourceLocation: sourceLocation)
  }
#endif
