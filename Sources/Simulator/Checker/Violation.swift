/// An invariant that didn't hold.
package struct Violation: Equatable, Sendable, CustomStringConvertible {
  /// What must hold in every run; the name of a case is the class by which sweeps count violations.
  package enum Invariant: String, CaseIterable, Sendable {
    case oneLeaderPerTerm = "one leader per term"
    case oneOwnerPerEpoch = "one owner per (partition, epoch)"
    case oneOwnerAtATime = "one owner at a time"
    case versionsGrow = "versions and epochs only grow"
    case committedAgrees = "committed entries agree"
    case topologiesAgree = "topologies agree"
    case noLeaseWithoutQuorum = "no lease without quorum"
    case boundedTraffic = "traffic is bounded"
    case boundedQueues = "queues are bounded"
    case returnsMemory = "requests return the memory that they reserve"
    case freesDeletedData = "every copy frees what was deleted or replaced"
    case oneFounding = "a node founds one cluster"
    case ignoresStrangers = "a misdirected datagram changes nothing"
    case takesOnce = "a datagram is taken once, and only from its sender"
    case converges = "a healthy core converges"
    case obeysReactor = "effects name what is there"
    case answersMakeSense = "answers make sense"
    case equalRecords = "equal (partition, epoch, offset) means equal bytes"
    case keepsAcknowledged = "what was acknowledged stays"
    case linearizable = "histories are linearizable"
    case minimumRevision = "who names a revision reads nothing older"
    case freshCopies = "a cached map shows nothing older than what was acknowledged"
    case timesToLive = "a value is there as long as it lives, and no longer"
    case watchersFollow = "who watches a map has what the map has"
    case ownWrites = "who uses the client library reads what it wrote"
    case wholeBatches = "an atomic batch is done as a whole or not at all"
    case twoHops = "an operation takes two hops at most"
    case dropsSurplus = "a settled node holds no data of partitions that it gave up"
    case survivesZoneLoss = "the loss of a zone loses no write and stops none for longer than a failover"
    case noLoneMajority = "silence never lets one node confirm writes alone"
    case failsOver = "ready nodes serve within five seconds of a partial fault, and slowness causes no failover"
    case joinsFailNothing = "no request to a ready node fails because another node joins"
    case truthfulProbes = "probes tell whether a node can serve"
    case stops = "nodes that are told to stop do so, and leave the data with one that stays"
    case survivesSplit = "a majority that an operator gave up by mistake keeps its writes, and keeps serving"
    case keepsSavedData = "a cluster with data directories stops, starts and keeps what it has saved"
    case keepsConfirmedWrites = "one crash loses no confirmed write"
    case keepsSyncedWrites = "synced writes survive while the disks do"
    case readyNodesHaveData = "after the faults, every ready node has the confirmed keys"
    case readyNodesServe = "after the faults, every ready node serves reads and writes"
    case recoversUnaided = "the cluster recovers without an operator"
    case recoversFromMassCrash = "the cluster recovers if all crashed nodes restart"
    case recoversWithOperator = "the cluster recovers after kvd recover"
    case staysReady = "dead members do not make the others unready"
    case completeListings = "a listing has every confirmed key once, in order"
    case deliversMessages = "each group gets every confirmed message until it is acknowledged, and not afterwards"
    case oneWorkerAtATime = "a message is held by one worker of a group at a time"
    case mutualExclusion = "a lock has one holder at a time"
    case appliesOnce = "a write with a session key is applied once, whenever its duplicates arrive"
    case ignoresLateDeletions = "a duplicate of a finished deletion spares the keys that were written since"
    case httpOrder = "pipelined HTTP requests on a key take effect in order"
    case binaryOrder = "a binary write overtakes no earlier operation on its key"
    case binaryReadsFollowWrites = "a binary read overtakes no earlier write of its key"
  }

  /// Which one.
  package let invariant: Invariant
  /// Who and what, in words.
  package let detail: String
  /// Simulated nanoseconds.
  package let time: UInt64

  package var description: String { "[\(invariant)] \(invariant.rawValue): \(detail), at \(Trace.seconds(time))" }
}
