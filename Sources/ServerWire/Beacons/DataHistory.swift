import Wire

/// Where data comes from: the runs that it has passed through, and the point at which it left each of them. Like a
/// timeline history of PostgreSQL, it tells an ancestor from a branch.
package struct DataHistory: Equatable, Sendable {
  /// A period in which a cluster's data has a single line of descent.
  package struct Run: Equatable, Sendable {
    /// 0 stands for the beginning of the data: an empty cluster, or a file that an operator named.
    package let generation: UInt32
    /// Tells runs of the same generation apart; 0 if it is unknown. At most `SnapshotOffer.maximumRun`.
    package let id: UInt32
    /// The `SnapshotRank.time` of the last snapshot that the data descends from; `.max` if it descends from all.
    package var end: UInt64

    package init(generation: UInt32, id: UInt32, end: UInt64 = .max) {
      (self.generation, self.id, self.end) = (generation, id, end)
    }

    fileprivate func mayHave(id other: UInt32) -> Bool { id == other || id == 0 || other == 0 }
  }

  /// Older runs are forgotten. These fit into a member's HELLO.
  package static var maximumRuns: Int { 12 }

  /// The newest first.
  package private(set) var runs: [Run] = []
  /// Snapshots that began up to this point may have data that was lost afterwards.
  package var lastLoss = SnapshotRank.none

  package init(_ runs: [Run] = [], lastLoss: SnapshotRank = .none) {
    (self.runs, self.lastLoss) = (Array(runs.prefix(Self.maximumRuns)), lastLoss)
  }

  /// Whether older runs may have been dropped for lack of space. Otherwise the oldest run has no id: it is the
  /// beginning of the data, or a snapshot without a history. The number of runs cannot tell, since `ancestry` omits
  /// newer ones.
  package var hasForgottenRuns: Bool { runs.count == Self.maximumRuns || runs.last?.id ?? 0 != 0 }

  /// Whether the data descends from a snapshot of the run `id`; nil if the history is too short to tell.
  package func contains(_ rank: SnapshotRank, run id: UInt32) -> Bool? {
    guard let run = runs.first(where: { $0.generation <= rank.generation }) else { return nil }
    return run.generation == rank.generation && run.mayHave(id: id) && rank.time <= run.end
  }

  /// Whether this history left the last run that it shares with another one earlier than that did. Nil if they share no
  /// run, or both have all of it.
  package func forkedFirst(from other: DataHistory) -> Bool? {
    for run in runs {
      guard let shared: Run = other.runs.first(where: { $0.generation == run.generation && $0.id == run.id }) else {
        continue
      }
      return run.end == shared.end ? nil : run.end < shared.end
    }
    return nil
  }

  /// The history of an earlier run, as far as it is known. It has at least that run.
  package func ancestry(of generation: UInt32) -> DataHistory {
    let known = runs.drop { $0.generation != generation }
    return DataHistory([Run(generation: generation, id: known.first?.id ?? 0)] + known.dropFirst(), lastLoss: lastLoss)
  }

  /// The history of a run that starts with this data as it was at `time`.
  package func followed(by run: Run, at time: UInt64) -> DataHistory {
    var earlier = runs
    if !earlier.isEmpty { earlier[0].end = time }
    return DataHistory([run] + earlier, lastLoss: lastLoss)
  }

  /// Adds what another history knows about the oldest run and its ancestors.
  package func extended(by other: DataHistory) -> DataHistory {
    guard let oldest = runs.last else { return self }
    let older = other.ancestry(of: oldest.generation).runs
    guard oldest.mayHave(id: older[0].id) else { return self }
    let shared = Run(generation: oldest.generation, id: max(oldest.id, older[0].id), end: oldest.end)
    return DataHistory(runs.dropLast() + [shared] + older.dropFirst(), lastLoss: lastLoss)
  }

  /// Adds the next older run.
  package mutating func append(_ run: Run) { if runs.count < Self.maximumRuns { runs.append(run) } }

  /// Sets the point at which the data left a run.
  package mutating func setEnd(_ time: UInt64, of generation: UInt32) {
    if let index = runs.firstIndex(where: { $0.generation == generation }) { runs[index].end = time }
  }

  mutating func endOldestRun(at time: UInt64) { if !runs.isEmpty { runs[runs.count - 1].end = time } }
}

extension BeaconWriter {
  /// Appends the last loss (generation 4, time 8), count 1, and for each run generation 4, id 4, end 8.
  package mutating func history(_ history: DataHistory) {
    u32(history.lastLoss.generation)
    u64(history.lastLoss.time)
    u8(UInt8(history.runs.count))
    for run in history.runs {
      u32(run.generation)
      u32(run.id)
      u64(run.end)
    }
  }
}

extension BeaconReader {
  /// Reads what `BeaconWriter.history` wrote.
  package mutating func history() throws(BeaconError) -> DataHistory {
    var history = DataHistory(lastLoss: SnapshotRank(generation: try u32(), time: try u64()))
    for _ in 0..<(try count8(atMost: DataHistory.maximumRuns)) {
      history.append(DataHistory.Run(generation: try u32(), id: try u32(), end: try u64()))
    }
    return history
  }
}
