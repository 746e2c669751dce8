// Seeds that once failed. `simulate --kept` runs them all.
extension SimulationOptions {
  /// Seeds of control planes alone that once found something, and run with every test.
  package static let kept: [UInt64] = [
    5030, 100000, 100024, 100039, 100117, 100190, 100220, 100221, 100229, 100254, 100296, 200026, 200089, 200103,
    200173,
    200321,
    // A voter that died before it could vote; replicas that died before they were missed; a lease for a member that was
    // removed and came back; more pings for others than bounded; a factor below the number of holders.
    179_529_454_400_239, 179_529_454_400_321, 179_529_454_401_001, 179_529_454_401_050, 179_529_454_401_528,
    // Fate killed one of two that were left of a synced set, since it didn't see what a leader had proposed.
    970178,
    // A voter whose removal only it knew of did not campaign, and the others could elect nobody without it.
    1_010_436,
    // A leader removed one of three voters just when another one died.
    1_021_734,
    // Voters that were leaving: gave up a cluster, which then had too few of them; kept the others from founding one.
    1_061_290, 1_071_523,
    // A voter that held the entry of its own removal voted for nobody who lacked it, as all did whom it could reach.
    179_543_435_700_935, 179_543_435_702_629,
    // One of three copies died, and one gave up a cluster before it knew of its first write: the checker's mistake.
    179_543_435_701_565,
    // A node that heard two clusters forgot one of them, and founded a third.
    5_000_498, 5_000_521,
    // A survivor was held to the voters, owners or term of a dead leader: the checker's mistake.
    5_000_702, 6_000_110, 6_001_132,
    // A replayed HELLO from behind the replay window counted as news of a leader: the checker's mistake.
    179_831_436_100_716,
  ]

  /// The same of whole nodes; see `wholeSwarm`.
  package static let keptWhole: [UInt64] = [
    // Owners that were cut off removed what expired; see also `LeaseTests`.
    930149, 1_030_155,
    // A refusal that was remembered for its idempotency key had no sentence at the next owner, which ended.
    1_040_353,
    // A founder ended while the first owners were being named, and was named nevertheless.
    940094,
    // An operation that had come home and waited there forgot that it had been sent on before.
    970197,
    // A partition was activated with more members than its factor, and could never get another one.
    980001,
    // A value expired at an owner that had asked to hand its partition over.
    980095,
    // What a cluster that never took a write had said of a key arrived when its node was in another cluster: the
    // checker's mistake.
    1_300_022,
    // An owner whose log was a copy didn't know which removals it lacked, and brought an older log in step without.
    179_543_435_700_445,
    // A leader took back that a voter was removed, since two had died; one that had been told of it refused its vote.
    179_549_271_300_005,
    // A member was pinged for good where somebody else's copy of its datagram had come from, and never healthy again.
    179_551_198_801_911,
    // An owner waited for ever to hand its partitions to a node that was about to leave, and that waited for them.
    179_774_852_000_102,
    // A node took its time from a HELLO that had waited for seconds, and what it wrote expired early.
    8_000_122,
    // The same with a backlog of HELLOs: the node stayed behind by less than the tolerance.
    179_827_902_100_098,
    // The cluster was founded after the faults and never written, so no final read counted: the checker's mistake.
    8_200_197,
    // A node forgot a member that it had only heard of, and elected itself without it.
    179_830_096_102_200,
  ]

  /// The same of whole nodes with few keys and busy clients; see `harsh`.
  package static let keptHarsh: [UInt64] = [
    // Two of four copies, one more than wanted, were no majority, and a failover dropped what `w=2` had been told.
    179_776_759_000_048
  ]

  /// The same for the mixed mode.
  package static let keptMixed: [UInt64] = [
    // A wrong wall clock made the younger rival appear older.
    33, 245, 479,
    // Clients postponed a leaver's yield until it was killed.
    313,
    // A leaver waited for the dead process that it had replaced.
    1036,
    // A cached copy outlived a pause that stopped the monotonic clock.
    10316,
    // A joining member had the longest log, but refused `kvd recover`.
    20087,
    // A leaver exited although a member that was out of service had not taken its vote.
    31580,
    // The proof of a member's death ended with its successor.
    60369,
    // No member answered a newcomer during an election.
    61190,
    // A vote went to a machine that had been lost long before.
    62687,
    // The last survivor waited for a new member that had joined a rival instead.
    82695,
    // A node without a lease held a relayed write, but returned the read before it.
    90307,
    // The simulated operator overlooked a rival that had restarted.
    92280,
    // The journal of a crashed node stood in for a paused one that had a confirmed write.
    121064,
    // Empty nodes that started before a stopped cluster stayed ready when it returned.
    122743,
    // An owner without a lease returned a write, regained the lease, and executed the next one.
    150359,
    // A leaver that was cut off took one refused connection for the exit of the last other member.
    401725,
    // Two clusters with writes, neither of them ready: the operator must follow the warning.
    701123,
    // A node whose monotonic clock had stopped showed a value that had expired during the pause.
    921799,
    // After such a pause, a core looked for a key of another core in its own store.
    925269,
    // Removing a member changed entries of partitions without raising their versions.
    926648,
    // A node that was cut off during a pause of the others returned with a later time, and a lock expired early.
    931726,
    // Nodes resumed from journals beside a minority that had still named a leader in its first beacons.
    936024,
    // After the last peer had left, a pipelined read overtook a write that waited behind a relayed one.
    952596,
    // An evicted process sealed the journal of its crashed predecessor, which then stood in for a paused node.
    955110,
    // A new owner's refusal of a write was delayed, and the next write of the key overtook it.
    960130,
    // The faults that had separated a leaver from the only staying node ended while the leaver was already exiting.
    961113,
  ]
}
