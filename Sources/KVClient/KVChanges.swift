import KVClientCore
import Synchronization
import Wire

/// A change of a key, or at the beginning the value that it has.
public struct KVChange<Value: Sendable>: Sendable {
  /// The key.
  public let key: String
  /// Its new value; nil if it was removed or has expired.
  public let value: Value?
  /// The revision that the key has now. It stays the same if the value only lives longer.
  public let revision: KVRevision
  /// Where to continue behind this change, also in another process.
  public let cursor: KVCursor
}

/// A place in the changes of a map. Its `description` can be stored.
public struct KVCursor: Sendable {
  /// The cluster, and how far each partition's log was known before the last answer.
  private let cluster: UniqueID
  private let offsets: [UInt64]
  /// What that answer told, of which the first `count` are behind the cursor's reader.
  private let steps: [Revision]
  private let count: Int

  init(cluster: UniqueID, offsets: [UInt64], steps: [Revision] = [], count: Int = 0) {
    self.cluster = cluster
    self.offsets = offsets
    self.steps = steps
    self.count = count
  }

  /// Behind everything that exists: only what changes from now on.
  public static let now = KVCursor(
    cluster: .none, offsets: [UInt64](repeating: ChangePage.Place.end, count: partitionCount))

  /// By partition, the last record that is known.
  var places: [UInt64] {
    var places = offsets
    for step in steps.prefix(count) { places[Int(step.partition.rawValue)] = step.offset.rawValue }
    return places
  }

  /// Whether it says something about this cluster.
  func fits(_ other: UniqueID) -> Bool { cluster == .none || cluster == other }

  /// Reads what `description` has written; nil for anything else.
  public init?(_ text: String) {
    var digits = Array(text.utf8)
    guard let count = digits.withUnsafeMutableBufferPointer({ Base64.decode($0.baseAddress!, $0.count) }), count > 16
    else { return nil }
    cluster = digits.withUnsafeBytes { UniqueID($0.baseAddress!) }
    guard let offsets = ChangePage.offsets(digits[16..<count]) else { return nil }
    self.offsets = offsets
    (steps, self.count) = ([], 0)
  }
}

extension KVCursor: CustomStringConvertible {
  /// A text of up to 10 KB.
  public var description: String {
    var bytes = [UInt8](repeating: 0, count: 16)
    bytes.withUnsafeMutableBytes { cluster.write(to: $0.baseAddress!) }
    ChangePage.append(places, to: &bytes)
    var text: [UInt8] = []
    bytes.withUnsafeBytes { Base64.append($0, to: &text) }
    return String(decoding: text, as: UTF8.self)
  }
}

/// The changes of a map as a sequence: see ``KVMap/changes(prefix:from:)``. Each loop over it begins anew.
public struct KVChanges<Value: Codable & Sendable>: AsyncSequence, Sendable {
  /// A change.
  public typealias Element = KVChange<Value>

  let client: KVClient
  let map: [UInt8]
  let decoder: ValueDecoder
  let prefix: String
  let cursor: KVCursor?

  /// Begins to read.
  public func makeAsyncIterator() -> Iterator {
    let watch = ClientWatch(map: map, prefix: Array(prefix.utf8), offsets: cursor?.places)
    return Iterator(reader: ChangeReader(client, watch, cursor, resumes: true), decoder: decoder)
  }

  /// Reads one change after the other. What isn't asked for stays at the nodes: at most one answer of each is kept.
  public struct Iterator: AsyncIteratorProtocol {
    let reader: ChangeReader
    let decoder: ValueDecoder

    /// Waits for the next change. Never nil: the sequence ends with an error or when its task is cancelled.
    public mutating func next() async throws -> KVChange<Value>? {
      while true {
        let (change, cursor) = try await reader.next()
        let key = String(decoding: change.key, as: UTF8.self)
        var value: Value?
        if let bytes = change.value {
          guard let decoded: Value = try decoder.decodeOrSkip(bytes, key: key) else { continue }
          value = .some(decoded)
        }
        return KVChange(key: key, value: value, revision: KVRevision(change.revision), cursor: cursor)
      }
    }
  }
}

/// Reads changes for one loop: keeps a question at each source, and hands out what the answers tell.
final class ChangeReader {
  private let client: KVClient
  private var watch: ClientWatch
  private let start: KVCursor?
  private let resumes: Bool
  private var cluster: UniqueID?
  private let answers = Answers()
  private var questions: [Task<Void, Never>] = []
  /// What was told last, of which `next` is yet to be handed out.
  private var changes: [ClientWatch.Change] = []
  private var steps: [Revision] = []
  private var place = 0
  private var before: [UInt64] = []
  /// Whether sources are yet to tell what existed in the beginning, and none was missed so far.
  private var isListing = true

  /// - Parameter resumes: whether it waits out an outage, instead of throwing after the client's timeout.
  init(_ client: KVClient, _ watch: ClientWatch, _ start: KVCursor?, resumes: Bool = false) {
    self.resumes = resumes
    self.client = client
    self.watch = watch
    self.start = start
  }

  deinit { for question in questions { question.cancel() } }

  /// Whether all that existed in the beginning has been handed out.
  var isWhole: Bool { place == changes.count && watch.isWhole }

  /// The time up to which `page` has returned all changes, on the clock of `Driver.now`; nil unless `isWhole`.
  var currentAt: UInt64? { watch.currentAt }

  /// Whether any partition has a record. Only meaningful once `isWhole` is true.
  var hasRecords: Bool { watch.offsets.contains { $0 > 0 } }

  /// Waits for the next change.
  func next() async throws -> (ClientWatch.Change, KVCursor) {
    while place == changes.count { try await read() }
    let change = changes[place]
    place += 1
    // The last value that exists waits for the sources that have none. Its cursor would otherwise be at the beginning
    // of their logs, whose first removals are long forgotten.
    while isListing, place == changes.count { try await read() }
    guard place < changes.count else { return (change, KVCursor(cluster: cluster ?? .none, offsets: watch.offsets)) }
    return (change, KVCursor(cluster: cluster ?? .none, offsets: before, steps: steps, count: place))
  }

  /// Waits for an answer, and returns all that it tells.
  func page() async throws -> [ClientWatch.Change] {
    try await read()
    place = changes.count
    return changes
  }

  /// Asks whoever isn't asked yet, and takes the first answer.
  private func read() async throws {
    do throws(ClientFailure) {
      for (source, operation) in try watch.questions(now: Driver.now()) { ask(source, operation) }
    } catch {
      throw error.error
    }
    let (source, result) = try await answers.next()
    let answer = try client.check(result)
    if cluster == nil, start?.fits(answer.cluster) != false { cluster = answer.cluster }
    guard cluster == answer.cluster else { throw forgotten }
    before = watch.offsets
    switch watch.take(answer, from: source, now: Driver.now()) {
    case .changes(let news):
      // Until all sources have said where "now" is, no cursor could say it.
      let isPlaced = !before.contains(ChangePage.Place.end)
      (changes, place) = (isPlaced ? news : [], 0)
      steps = changes.map(\.place)
      if watch.isWhole { isListing = false }
    case .nobody:
      isListing = false
      try await Task.sleep(for: .milliseconds(100))
    case .forgotten: throw forgotten
    }
  }

  private var forgotten: KVError {
    .refused(status: 410, reason: "The changes since this cursor are no longer available. Restart without a cursor.")
  }

  private func ask(_ source: Int, _ operation: ClientOperation) {
    let wait: Duration = .milliseconds(watch.wait(of: source))
    let question = Task { [client, answers, resumes] in
      answers.add(
        source, await resumes ? client.resumingCall(operation, wait: wait) : client.patientCall(operation, wait: wait))
    }
    while questions.count <= source { questions.append(question) }
    questions[source] = question
  }
}

/// Answers to several questions, for one task that takes them one by one.
private final class Answers: Sendable {
  typealias Answer = (source: Int, result: Result<ClientAnswer, ClientFailure>)

  private struct State {
    var answers: [Answer] = []
    var waiter: CheckedContinuation<Answer?, Never>?
    var isCancelled = false
  }
  private let state = Mutex(State())

  func add(_ source: Int, _ result: Result<ClientAnswer, ClientFailure>) {
    let waiter = state.withLock { state in
      if state.waiter == nil { state.answers.append((source, result)) }
      return state.waiter.take()
    }
    waiter?.resume(returning: (source, result))
  }

  /// Waits for an answer.
  ///
  /// - Throws: `CancellationError` if the task is cancelled.
  func next() async throws -> Answer {
    let answer = await withTaskCancellationHandler {
      await withCheckedContinuation { waiter in
        let found: Answer?? = state.withLock { state in
          if state.isCancelled { return .some(nil) }
          if !state.answers.isEmpty { return state.answers.removeFirst() }
          state.waiter = waiter
          return nil
        }
        if let found { waiter.resume(returning: found) }
      }
    } onCancel: {
      let waiter = state.withLock { state in
        state.isCancelled = true
        return state.waiter.take()
      }
      waiter?.resume(returning: nil)
    }
    guard let answer else { throw CancellationError() }
    return answer
  }
}

extension KVMap {
  /// The values that the map has, and then every change: `for try await change in users.changes() { … }`.
  ///
  /// The changes of a key come in order, and only when a majority has them. If a key changes several times in a moment,
  /// or while nobody asks, only the last change may come. Changes near a cursor may come twice.
  ///
  /// - Parameters:
  ///   - prefix: what the keys begin with.
  ///   - cursor: where to continue: behind a change, or ``KVCursor/now``. Nil for all values that exist.
  /// - Throws: from the loop: ``KVError/refused(status:reason:)`` with status 410 if removals since the cursor may have
  ///   been forgotten, as after some hundred of them, or if it is from before the last of the values that existed.
  ///   The same if the map's mode changes to or from `atomic`. Begin without a cursor then.
  public func changes(prefix: String = "", from cursor: KVCursor? = nil) -> KVChanges<Value> {
    KVChanges(client: client, map: map, decoder: decoder, prefix: prefix, cursor: cursor)
  }
}
