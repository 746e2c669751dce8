#if DEBUG
  import Testing

  @testable import Simulator

  /// The seed that last exposed each planted bug. A change of timing in the engine can invalidate one: the test then
  /// searches, and prints the line to put here.
  private let plantedSeeds: [String: UInt64] = [
    "abandonsRunningMembers, stop of the ready nodes": 2,
    "activatesEarly": 2,
    "answersBackwards": 1,
    "appendsBlindly": 11,
    "bridgesWithoutStandIns, cut between two groups after an outage": 4,
    "choosesEarly": 25,
    "commitsEarly": 4,
    "comparesOffsets": 168,
    "countsRepeatedCrashes": 3,
    "countsStalls": 11,
    "expiresEarly": 1,
    "fencesEarly": 14,
    "forgetsAbsentMembers": 4,
    "forgetsBranches": 6,
    "forgetsNewFactor": 3,
    "forgetsNothing": 1,
    "forgetsRevision": 3,
    "forgetsSent": 3,
    "forgetsSlowLinks, two slow nodes": 1,
    "forgetsWrites": 15,
    "foundsBesideData": 5,
    "foundsBesides": 1,
    "foundsInMinority": 1,
    "grantsBlindly": 2,
    "handsOverEarly": 77,
    "hidesUnverifiedSnapshot": 3,
    "ignoresDestination": 1,
    "ignoresFaults, cut between two nodes": 2,
    "ignoresFaults, cut between two nodes without replicas": 1,
    "ignoresFaults, stuck core": 1,
    "ignoresForks": 30,
    "ignoresLineage": 11,
    "ignoresPredecessor": 16,
    "ignoresRollback": 28,
    "ignoresSlowProgress, slow links": 1,
    "keepsCopies": 1,
    "keepsCutOffOwners, cut between two groups": 2,
    "keepsIdentity": 31,
    "keepsLeadership, cut between the leader and two followers": 1,
    "keepsSurplus": 1,
    "keepsVersions": 1,
    "leasesDownMembers, stuck core": 1,
    "leasesForever": 1,
    "leavesBesideSilence, departure beside a silent node": 1,
    "linksExcludedMembers": 1,
    "losesInSnapshots": 1,
    "lowersFactorToOne, mixed": 4,
    "lowersFactorToOne, stop of all nodes": 1,
    "neverExpires": 1,
    "neverResends": 1,
    "pingsEverybody": 1,
    "placesWithoutZones": 1,
    "promisesTwice": 16,
    "relaysOn": 3,
    "repeatsBlindly": 60,
    "repeatsMessages": 3,
    "resetsVersions": 1,
    "retriesFailedSync": 22,
    "returnsAtOnce, flapping node": 6,
    "reusesEpochs": 1,
    "rotatesAfterLoss": 26,
    "sealsInheritedCopies": 1,
    "sendsTwice": 1,
    "sendsValuesWhole, slow links": 2,
    "showsUncommitted": 1,
    "shrinksEarly": 1,
    "skipsChanges": 1,
    "skipsJournalSync": 1,
    "skipsLinkProbe, MTU black hole": 1,
    "skipsProbation, flapping node": 1,
    "skipsStamps": 80,
    "skipsSync": 1,
    "skipsSyncWhileLeaving": 6,
    "splitsBatches": 26,
    "syncsOneCopy": 4,
    "takesOldEpochs": 1,
    "takesReplays": 1,
    "toleratesLossyLinks, lossy node": 2,
    "toleratesSlowLinks, slow node": 1,
    "trustsUnsealedJournals": 2,
    "votesForStaleLogs": 11,
    "votesTwice": 15,
    "waitsForCoveredHolders": 15,
    "waitsForDownMembers, stop of all nodes": 3,
    "waitsForFullDisk": 7,
    "waitsForHungDisk": 23,
    "waitsForPredecessor": 8,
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
