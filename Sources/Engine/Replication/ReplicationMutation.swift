#if DEBUG
  /// Bugs that tests plant to see the checkers find them. The first ones take out a rule that the protocol marks ★.
  /// They exist in debug builds only.
  package enum ReplicationMutation: UInt8, CaseIterable, Sendable {
    /// Identity: a node that lost its memory comes back as the one it was.
    case keepsIdentity
    /// Fence: one promise is enough for a new owner.
    case choosesEarly
    /// Reconcile: a partition is activated with members that don't have the owner's log yet.
    case activatesEarly
    /// Shrink: a member is removed although the others don't hold everything acknowledged.
    case shrinksEarly
    /// Resize: only the old synced set and factor count while a change is under way.
    case forgetsNewFactor
    /// Hand-over: an owner that asked to be relieved takes writes again before it knows that the question is void.
    case forgetsQuestion
    /// Hand-over: the successor forgets that its predecessor may yet answer for what it handed over.
    case trustsSilence
    /// Shrink: what a member may answer for by itself doesn't count as acknowledged.
    case forgetsGrants
    /// A replica takes records of an epoch older than the one it promised.
    case takesOldEpochs
    /// An owner takes any log that is no longer than its own for the beginning of its own.
    case comparesOffsets
    /// What a connection sends is handed over twice.
    case sendsTwice
    /// A node sends on what another node sent on to it.
    case relaysOn
    /// A node says that it has dropped its copy of a cached value, and hasn't.
    case keepsCopies
    /// An owner hands a partition over while requests still wait for its followers.
    case handsOverEarly
    /// A value is given ten times the life that was asked for.
    case neverExpires
    /// A value is given a tenth of the life that was asked for.
    case expiresEarly
    /// A read that names a revision is answered from what is at hand.
    case forgetsRevision
    /// An owner takes writes although its lease has run out.
    case ignoresLease
    /// An append is done again although its result is remembered.
    case repeatsMessages
    /// A duplicate of an acknowledged write is applied again.
    case ignoresSessionFloors
    /// A replica applies a delta to other bytes than its base, without checking the result.
    case appliesToWrongBase
    /// Readers are shown messages that a majority doesn't have yet.
    case showsUncommitted
    /// Those who watch aren't told every eighth change of a partition.
    case skipsChanges
    /// The answers of a batch come in the opposite order.
    case answersBackwards
    /// An owner sends the records of an atomic batch one by one.
    case splitsBatches
    /// A snapshot lacks what changed in atomic maps while it was made.
    case tearsSnapshots
    /// A node keeps its copies of partitions that it no longer holds.
    case keepsSurplus
    /// Followers never learn that the last records of an idle partition are committed.
    case withholdsCommits
    /// A watcher's read that was woken and then refused waits on, and its timeout says that nothing has changed.
    case forgetsWakeUp
    /// A link that has reconnected counts as working, whether or not it carries large packets.
    case skipsLinkProbe
    /// Only complete frames show that a link is alive.
    case ignoresSlowProgress
    /// A long value delays every later frame on its link.
    case sendsValuesWhole
    /// A link works as long as it carries any data, however far it is behind.
    case toleratesSlowLinks
    /// Survivors keep their connections with the members that they have excluded.
    case linksExcludedMembers
    /// A group hands out messages that a worker still holds.
    case deliversHeldMessages
    /// A group treats a message as finished once it is taken.
    case forgetsDeliveries
    /// A waiting put ignores the key's holder.
    case grantsHeldLocks
  }
#endif
