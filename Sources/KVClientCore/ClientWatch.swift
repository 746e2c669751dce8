package import Wire

/// How far somebody who watches a map knows each partition's log, and whom to ask for more.
///
/// Each core of each node tells about the partitions that it owns. Which ones these are the client learns from the
/// answers: it asks for all partitions that nobody tells about yet, and is told about some. From then on one question
/// waits at each of these sources for the next change.
package struct ClientWatch: Sendable {
  /// A change of a key, or its value when the watch began.
  package struct Change: Sendable {
    /// The key's name.
    package let key: [UInt8]
    /// Nil if the key is gone.
    package let value: [UInt8]?
    /// The revision that the key has now.
    package let revision: Revision
    /// Where the change is in its partition's log. If it gave the value no more than another expiry, that is behind the
    /// revision.
    package let place: Revision
  }

  /// The partitions that one core of one node tells about.
  private struct Source {
    /// One of its partitions, by which it is asked.
    let partition: Int
    var feed: UInt32 = 0
    var next: UInt64 = 0
    /// All that was there has been told.
    var isWhole = false
    var isAsked = false
    var isGone = false
    /// When it is to say how far its logs are. The removals behind that are soon forgotten.
    var placesAt: UInt64 = 0
    /// When its last request was made, and when the wait of that ends.
    var askedAt: UInt64 = 0
    var waitEnd: UInt64 = 0
    /// When it last had no more changes.
    var currentAt: UInt64 = 0
  }

  /// What an answer says.
  package enum News: Sendable {
    /// Changes in their order; often none.
    case changes([Change])
    /// The partition that was asked for has no owner now: ask again in a moment.
    case nobody
    /// Removals may have been forgotten since, or the map's mode has changed. What is known of the map is void.
    case forgotten
  }

  /// Milliseconds that a question waits for a change.
  package static var patience: UInt32 { 5_000 }

  private let map: [UInt8]
  private let prefix: [UInt8]
  private let wait: UInt32
  /// By partition: the last record that is known, and of one that is being read from its beginning, up to where
  /// removals needn't be told.
  package private(set) var offsets: [UInt64]
  private var asOf = [UInt64?](repeating: nil, count: partitionCount)
  /// Whether the program may know keys of a log that was empty at its offset, and so needs all removals of that log.
  private let isResumed: Bool
  private var sources: [Source] = []
  /// See `ChangePage.keyspace`.
  private var keyspace: UInt8 = 0
  /// By partition, who tells about it; -1 for nobody yet.
  private var source = [Int](repeating: -1, count: partitionCount)

  /// - Parameters:
  ///   - prefix: what the keys begin with.
  ///   - offsets: how far each partition is known; nil for not at all. `ChangePage.Place.end` stands for all there is.
  ///   - wait: milliseconds for which a request waits for a change; at most `patience`.
  package init(map: [UInt8], prefix: [UInt8], offsets: [UInt64]? = nil, wait: UInt32 = ClientWatch.patience) {
    self.wait = wait
    self.map = map
    self.prefix = prefix
    self.offsets = offsets ?? [UInt64](repeating: 0, count: partitionCount)
    precondition(self.offsets.count == partitionCount)
    isResumed = offsets != nil
  }

  /// Whether all that existed has been told.
  package var isWhole: Bool { !source.contains(-1) && sources.allSatisfy { $0.isGone || $0.isWhole } }

  /// The time up to which all changes are known; nil unless `isWhole`.
  package var currentAt: UInt64? { isWhole ? sources.lazy.filter { !$0.isGone }.map(\.currentAt).min() : nil }

  // MARK: - Questions

  /// What is to be asked now, with numbers for the answers. The time is in milliseconds.
  package mutating func questions(now: UInt64) throws(ClientFailure) -> [(source: Int, operation: ClientOperation)] {
    // One at a time looks for owners, since its answer says which partitions are left.
    if let partition = source.firstIndex(of: -1), !sources.contains(where: { $0.isAsked && $0.feed == 0 }) {
      let number = sources.firstIndex(where: \.isGone) ?? sources.count
      if number == sources.count { sources.append(Source(partition: partition)) }
      sources[number] = Source(partition: partition)
      for other in partition..<partitionCount where source[other] == -1 { source[other] = number }
    }
    var questions: [(source: Int, operation: ClientOperation)] = []
    for number in sources.indices where !sources[number].isAsked && !sources[number].isGone {
      let wantsPlaces = sources[number].isWhole && now >= sources[number].placesAt
      // After a delay, the source should confirm at once that nothing is missing.
      let isLate: Bool = now > sources[number].currentAt + UInt64(wait)
      let wait: UInt32 = wantsPlaces || isLate && sources[number].isWhole ? 0 : wait
      questions.append((number, try question(number, wantsPlaces: wantsPlaces, wait: wait)))
      (sources[number].askedAt, sources[number].waitEnd) = (now, now + UInt64(wait))
      sources[number].isAsked = true
      if wantsPlaces || !sources[number].isWhole { sources[number].placesAt = now + UInt64(Self.patience) }
    }
    return questions
  }

  /// Milliseconds for which the pending question of a source may wait at its node. The first ones never wait.
  package func wait(of number: Int) -> UInt64 {
    sources[number].isWhole ? sources[number].waitEnd - sources[number].askedAt : 0
  }

  private func question(_ number: Int, wantsPlaces: Bool, wait: UInt32) throws(ClientFailure) -> ClientOperation {
    let source = sources[number]
    var page = ChangePage()
    if source.isWhole {
      page.feed = source.feed
      page.next = source.next
      page.wantsPlaces = wantsPlaces
    } else {
      for partition in 0..<partitionCount where self.source[partition] == number {
        page.places.append(ChangePage.Place(partition, offsets[partition]))
        if let known: UInt64 = asOf[partition] ?? (isResumed && offsets[partition] == 0 ? 0 : nil) {
          page.places.append(ChangePage.Place(partition, known, isAsOf: true))
        }
      }
    }
    var terms = ClientTerms()
    terms.listing = FrameListing(partition: UInt16(source.partition), keys: 1, slots: 1)
    terms.concern = FrameConcern(read: .committed, timeout: wait)
    return try ClientOperation(
      .readChanges, map: map, key: [UInt8(ascii: "/")] + prefix, value: page.bytes, terms: terms)
  }

  // MARK: - Answers

  /// Milliseconds after the end of its wait from which a reply may have been lying unread.
  private static var maximumDelay: UInt64 { 250 }

  /// Takes a source's answer.
  package mutating func take(_ answer: ClientAnswer, from number: Int, now: UInt64) -> News {
    sources[number].isAsked = false
    return answer.bytes.withUnsafeBytes { bytes in
      guard answer.status == 200, let page = ChangePage(bytes) else {
        lose(number)
        return .nobody
      }
      if page.keyspace != 0 {
        guard keyspace == 0 || keyspace == page.keyspace else { return .forgotten }
        keyspace = page.keyspace
      }
      guard page.feed != 0 else {
        // The number says nothing any more; how far the logs are known still does.
        if !sources[number].isWhole { lose(number) }
        sources[number].feed = 0
        sources[number].isWhole = false
        return .changes([])
      }
      // A reply that is read after a pause of this process is as old as its request.
      let isLate: Bool = now > sources[number].waitEnd + Self.maximumDelay
      if page.isWhole {
        sources[number].currentAt = isLate ? sources[number].askedAt : min(now, sources[number].waitEnd)
      }
      return take(page, UnsafeRawBufferPointer(rebasing: bytes[min(page.recordsStart, bytes.count)...]), from: number)
    }
  }

  private mutating func take(_ page: ChangePage, _ records: UnsafeRawBufferPointer, from number: Int) -> News {
    let isFirst = !sources[number].isWhole
    let places = page.places.filter { source[$0.partition] == number }
    if places.contains(where: \.resets) { return .forgotten }
    var changes: [Change] = []
    var rest = records
    for _ in 0..<page.count {
      guard let record = try? RecordView(checking: rest), record.room <= rest.count else { break }
      rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
      let partition = PartitionID(hash: record.hash)
      let (place, offset) = (Int(partition.rawValue), record.offset.rawValue)
      guard source[place] == number, offset > offsets[place] || offsets[place] == ChangePage.Place.end else { continue }
      offsets[place] = offset
      let value = record.isPut ? [UInt8](record.value) : nil
      changes.append(
        Change(
          key: [UInt8](record.key), value: value, revision: record.tag(in: partition),
          place: record.revision(in: partition)))
    }
    for place in places {
      if place.isAsOf {
        asOf[place.partition] = place.offset
      } else if isFirst || place.offset > offsets[place.partition] {
        asOf[place.partition] = nil
        offsets[place.partition] = place.offset
      }
    }
    (sources[number].feed, sources[number].next) = (page.feed, page.next)
    if page.isWhole { sources[number].isWhole = true }
    guard isFirst else { return .changes(changes) }
    // Those that it doesn't tell about are somebody else's.
    var isTold = [Bool](repeating: false, count: partitionCount)
    for place in places { isTold[place.partition] = true }
    for partition in 0..<partitionCount where source[partition] == number && !isTold[partition] {
      source[partition] = -1
    }
    guard places.isEmpty else { return .changes(changes) }
    lose(number)
    return .nobody
  }

  /// A source doesn't tell about its partitions any more.
  private mutating func lose(_ number: Int) {
    sources[number].isGone = true
    for partition in 0..<partitionCount where source[partition] == number { source[partition] = -1 }
  }
}
