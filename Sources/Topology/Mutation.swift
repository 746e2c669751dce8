/// Bugs that tests plant to see the simulator's checkers find them. They exist in debug builds only.
package enum Mutation: UInt8, CaseIterable, Sendable {
  /// A voter votes for everyone who asks.
  case votesTwice
  /// A voter doesn't compare logs.
  case votesForStaleLogs
  /// A voter does without a change of the voters that isn't committed although it is one of those who commit it.
  case doubtsAnyChange
  /// A voter doesn't compare its log with that of the leader it heard last, whatever was added since.
  case trustsOldLeaders
  /// An entry counts as committed as soon as the leader has it.
  case commitsEarly
  /// A follower doesn't check that the entry before the new ones is the leader's.
  case appendsBlindly
  /// A node's lease never ends.
  case leasesForever
  /// The leader doesn't wait for a lease to end.
  case fencesEarly
  /// A leader grants leases without knowing that it still leads.
  case grantsBlindly
  /// A fence doesn't raise the epoch.
  case reusesEpochs
  /// A fence sets an entry's version back.
  case resetsVersions
  /// A change of an entry's replicas doesn't raise its version.
  case keepsVersions
  /// Everybody pings everybody.
  case pingsEverybody
  /// A node promises to every proposal of a founding.
  case promisesTwice
  /// A node that can't join a cluster which is led founds another one beside it.
  case foundsBesides
  /// A node founds a cluster beside one that has data and no leader.
  case foundsBesideData
  /// A node founds a cluster although it hears few of the nodes that its operator listed.
  case foundsInMinority
  /// The time in which a node did not run counts as time in which it heard no cluster.
  case countsStalls
  /// What is lost is never sent again.
  case neverResends
  /// A node accepts datagrams that are meant for another.
  case ignoresDestination
  /// A node takes a datagram as often as it comes, from wherever.
  case takesReplays
  /// A queue forgets its bound.
  case forgetsNothing
  /// A snapshot leaves out where partitions were fenced.
  case losesInSnapshots
  /// One promise is enough to choose a fence's candidate.
  case choosesEarly
  /// Members that are silent count as dead for good.
  case buriesTheSilent
  /// Survivors go on with the epochs that they know.
  case skipsNoEpochs
  /// Copies are placed regardless of zones.
  case placesWithoutZones
  /// The replication factor follows the number of active members down to one.
  case lowersFactorToOne
  /// A departure lowers the write floor although the third member is only silent.
  case leavesBesideSilence
  /// Members do not report failed links and stalled cores.
  case ignoresFaults
  /// A member that is down gets leases as long as the leader hears it.
  case leasesDownMembers
  /// A member that keeps failing returns without a back-off.
  case returnsAtOnce
  /// A member returns as soon after a failed link as after a pause.
  case skipsProbation
  /// A link that reconnects quickly never fails, however often it times out.
  case toleratesLossyLinks
  /// Only links that are slow at the moment count, so that two slow members of three are taken out in turn.
  case forgetsSlowLinks
  /// A node recognizes another branch of its cluster only while both sides have a leader.
  case forgetsBranches
  /// A fence waits for a holder that is down, even if that one has promised a log that others have too.
  case waitsForCoveredHolders
  /// Two crashes of one node count as the failure of two, so a recovery does not wait for a silent holder.
  case countsRepeatedCrashes
  /// An owner keeps a partition although only other members reach a majority of its copies.
  case keepsCutOffOwners
  /// During a bridged cut, an owner that reaches too few copies gets no others.
  case bridgesWithoutStandIns
  /// A leader marks all members down that it cannot hear, even if the others hear them.
  case keepsLeadership
  /// A stopping node waits for members that are down.
  case waitsForDownMembers
  /// A stopping node gives up a member that is down although it answers pings.
  case abandonsRunningMembers
}
