import Basics
import Engine
import Wire

/// The workers of this core's clients that wait for jobs of one topic, and whom they may get some from: each core of
/// each node has those of the partitions that it owns.
final class WorkerPool {
  /// A worker that waits.
  struct Worker {
    let token: WaitToken
    /// Whether it came over HTTP, and gets its job as JSON.
    let wantsJSON: Bool
  }

  /// A core of this node, or one of another node's.
  struct Source {
    /// One of its partitions, by which it is asked.
    let partition: Int
    /// Which node or core it was looked for at; see `place(of:)`.
    let place: Int
    /// Whether it has said which partitions it has.
    var isKnown = false
    /// How many jobs it has said it has, and how many were asked for since.
    var waiting = 0
    var asked = 0
    /// Whether it tells when it has one.
    var isWatched = false
    /// When that began, and when it may begin again (monotonic milliseconds).
    var watchedAt: UInt64 = 0
    var notBefore: UInt64 = 0
  }

  /// A question to a source, as its answer names it.
  struct Question {
    /// The source's serial number, which is not reused after a restart: see `index(of:)`.
    fileprivate let serial: UInt32
    let takesOne: Bool

    fileprivate static var serialMask: UInt32 { .max >> 1 }

    fileprivate init(serial: UInt32, takesOne: Bool) {
      self.serial = serial & Question.serialMask
      self.takesOne = takesOne
    }

    init(packed: UInt32) { self.init(serial: packed >> 1, takesOne: packed & 1 == 1) }

    var packed: UInt32 { serial << 1 | (takesOne ? 1 : 0) }
  }

  var id: UInt32 = 0
  let topic: JobTopic
  var workers: [Worker] = []
  var sources: [Source] = []
  /// By partition, who has its jobs; -1 for nobody that is known.
  private var source = [Int16](repeating: -1, count: partitionCount)
  private var unknown = partitionCount
  /// Which topology the sources are of.
  private(set) var version = UInt64.max
  /// The serial number of the first source. A poll can outlast hundreds of restarts while partitions move.
  private var firstSerial: UInt32 = 0
  /// Where the next job is looked for first, so that each source has its turn.
  private var next = 0
  /// When a worker last waited, and when sources are asked again after one had no answer (monotonic nanoseconds).
  var usedAt: UInt64 = 0
  var pausedUntil: UInt64 = 0

  init(_ topic: JobTopic) { self.topic = topic }

  /// Jobs that were asked for and haven't come.
  var asked: Int { sources.reduce(0) { $0 + $1.asked } }

  /// A question to the source with this index.
  func question(to index: Int, takesOne: Bool) -> Question {
    Question(serial: firstSerial &+ UInt32(index), takesOne: takesOne)
  }

  /// The index of the source that was asked; nil if the pool has restarted since.
  func index(of question: Question) -> Int? {
    let index = Int((question.serial &- firstSerial) & Question.serialMask)
    return index < sources.count ? index : nil
  }

  /// Looks for all sources anew.
  func restart(version: UInt64) {
    self.version = version
    firstSerial &+= UInt32(sources.count)
    sources = []
    for partition in 0..<partitionCount { source[partition] = -1 }
    unknown = partitionCount
  }

  /// Adds a source for each place that has partitions of which nobody is known. One at a time, since its answer tells
  /// which of them it has.
  func findSources(_ place: (Int) -> Int?) {
    guard unknown > 0 else { return }
    var places = Set(sources.lazy.filter { !$0.isKnown }.map(\.place))
    for partition in 0..<partitionCount where source[partition] == -1 {
      guard let place = place(partition), places.insert(place).inserted, sources.count < Int(Int16.max) else {
        continue
      }
      sources.append(Source(partition: partition, place: place))
    }
  }

  /// Takes what a source says of its partitions.
  func learn(_ page: JobPage, from number: Int, _ place: (Int) -> Int?) {
    sources[number].waiting = Int(page.waiting)
    guard !sources[number].isKnown else { return }
    sources[number].isKnown = true
    for partition in page.partitions where source[partition] == -1 && place(partition) == sources[number].place {
      source[partition] = Int16(number)
      unknown -= 1
    }
  }

  /// The source that a worker should get its job from; nil if none is known to have one.
  func nextSource() -> Int? {
    for step in sources.indices {
      let number = (next + step) % sources.count
      guard sources[number].waiting > sources[number].asked else { continue }
      next = number + 1
      return number
    }
    return nil
  }
}

/// All pools of a core.
struct WorkerPools {
  private(set) var byTopic: [JobTopic: WorkerPool] = [:]
  /// Those that are to be looked after in this turn.
  private var ready: [WorkerPool] = []
  /// When sources that said nothing are asked again, and when it is looked for pools that nobody needs any more
  /// (monotonic nanoseconds).
  var nextRetry = UInt64.max
  var nextSweep = UInt64.max

  var isEmpty: Bool { byTopic.isEmpty }
  /// In a fixed order.
  var all: [WorkerPool] { byTopic.values.sorted { $0.id < $1.id } }
  /// When a turn is wanted for any of them (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 { ready.isEmpty ? min(nextRetry, nextSweep) : 0 }

  mutating func add(_ pool: WorkerPool) {
    byTopic[pool.topic] = pool
  }

  mutating func remove(_ pool: WorkerPool) {
    byTopic[pool.topic] = nil
  }

  /// Has a pool looked after.
  mutating func wake(_ pool: WorkerPool) {
    if !ready.contains(where: { $0 === pool }) { ready.append(pool) }
  }

  mutating func takeReady() -> WorkerPool? { ready.isEmpty ? nil : ready.removeFirst() }

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    for pool in byTopic.values where pool.sources.contains(where: { $0.asked < 0 }) {
      return "a source has answered more often than it was asked"
    }
    return nil
  }
}
