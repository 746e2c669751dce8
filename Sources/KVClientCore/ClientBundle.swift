internal import Wire

/// Operations of one caller, who waits for all of them.
///
/// As long as nothing goes wrong, an operation is only what a connection has of it, and here the place for its result.
/// It waits here for room on its connection. If it needs more, it is set apart: from then on it is a job like any
/// other, which ends here.
final class ClientBundle {
  let tag: ClientConnection.Tag
  let operations: ClientOperations
  let deadline: UInt64
  let timeout: UInt64
  var results: ClientResults
  /// The operations that were neither given to a connection nor set apart for one, in their order.
  var unsent: [Range<Int>]
  /// The sequence numbers of its writes, once any may have been sent.
  var reservation: WriteSessions.Reservation?

  init(_ operations: ClientOperations, _ tag: ClientConnection.Tag, deadline: UInt64, now: UInt64) {
    self.tag = tag
    timeout = deadline - min(deadline, now)
    self.operations = operations
    self.deadline = deadline
    results = ClientResults(count: operations.count)
    unsent = [0..<operations.count]
  }

  /// The tag of an operation.
  func tag(_ place: Int) -> ClientConnection.Tag { tag + 1 + UInt64(place) }
}

// The tag of a bundle is followed by those of its operations. No other operation has one of these.
extension ClientCore {
  /// The bits of a tag that count the operations of a bundle.
  package static var bundleBits: Int { 16 }

  /// Takes operations that one caller waits for. Their `finishAll` comes by the deadline.
  ///
  /// - Parameter tag: ends with `bundleBits` zeros.
  package mutating func submit(
    _ operations: ClientOperations, _ tag: ClientConnection.Tag, deadline: UInt64, now: UInt64
  ) {
    precondition(tag == Self.bundleTag(tag), "the tag of an operation")
    hasOperations = true
    noteScope(of: operations.first)
    bundles.insert(ClientBundle(operations, tag, deadline: deadline, now: now), tag)
    firstDeadline = min(firstDeadline, deadline)
    waiting.append(tag)
  }

  static func bundleTag(_ tag: ClientConnection.Tag) -> ClientConnection.Tag { (tag >> bundleBits) << bundleBits }

  /// The bundle that an operation belongs to, and its place there.
  mutating func bundle(of tag: ClientConnection.Tag) -> (ClientBundle, place: Int)? {
    guard !bundles.isEmpty else { return nil }
    let own = Self.bundleTag(tag)
    // Answers to one bundle come together.
    if recent?.tag != own { recent = bundles[own] }
    guard let recent, recent.tag == own, tag > own else { return nil }
    return (recent, Int(tag - own) - 1)
  }

  /// Makes an operation of a bundle a job of its own, if it is none yet.
  mutating func setApart(_ tag: ClientConnection.Tag) {
    guard let (bundle, place) = bundle(of: tag), bundle.results.isOpen(place) else { return }
    bundle.results.setApart(place)
    let job: Job = Job(bundle.operations[place], deadline: bundle.deadline, timeout: bundle.timeout)
    job.key = bundle.reservation?.key.advanced(by: place)
    jobs.insert(job, tag)
  }

  /// The same for all operations without a result, of the bundles with a deadline up to this one.
  mutating func setAllApart(until deadline: UInt64 = .max) {
    for bundle in bundles.tags.map({ bundles[$0]! }) where bundle.deadline <= deadline {
      for place in 0..<bundle.operations.count { setApart(bundle.tag(place)) }
    }
  }

  /// Nobody waits for this bundle any more.
  mutating func cancelBundle(_ tag: ClientConnection.Tag) {
    guard let bundle = bundles[tag] else { return }
    for place in 0..<bundle.operations.count where !bundle.results.isDone(place) {
      finish(bundle.tag(place), .failure(.cancelled))
    }
  }

  /// Ends a bundle with its last result.
  mutating func finishIfDone(_ bundle: ClientBundle) {
    guard bundle.results.left == 0, bundles.remove(bundle.tag) != nil else { return }
    recent = nil
    if let reservation: WriteSessions.Reservation = bundle.reservation { sessions.release(reservation) }
    effects.append(.finishAll(bundle.tag, bundle.results))
  }

  /// Takes results of bundles that came on a connection.
  mutating func take(_ page: ClientPage, from number: Int, now: UInt64) {
    var index = 0
    while index < page.places.count, let link = place(number) {
      let start = index
      if let (bundle, _) = bundle(of: page.places[index].tag) {
        let (partitions, isWrite) = (bundle.operations.partitions, bundle.operations.first.isWrite)
        let node = links[link].node
        index = bundle.results.take(page, from: index, bundle.tag) { place, revision in
          guard revision.partition == partitions[place] else { return false }
          if isWrite { writes.note(revision, by: node) }
          return true
        }
        finishIfDone(bundle)
      }
      guard index == start else { continue }
      take(page.answer(index), page.places[index].tag, from: link, now: now)
      index += 1
    }
  }

  // MARK: - Sending

  /// Whether an operation of a bundle has only waited there so far.
  mutating func waitsInBundle(_ tag: ClientConnection.Tag) -> Bool {
    guard let (bundle, place) = bundle(of: tag) else { return false }
    return bundle.unsent.contains { $0.contains(place) }
  }

  /// Gives the unsent operations of a bundle to connections. Returns how many have to wait.
  ///
  /// - Parameter left: gets those of them that were set apart, and then the bundle if it has others.
  mutating func give(_ bundle: ClientBundle, _ now: UInt64, _ left: inout [ClientConnection.Tag]) -> Int {
    let (operations, ranges) = (bundle.operations, bundle.unsent)
    let isPlain = operations.first.version == Greeting.currentVersion && !maps.hasMode(operations.first)
    var count = 0
    bundle.unsent = []
    if operations.first.needsSessionKey, bundle.reservation == nil {
      bundle.reservation = sessions.reserve(operations.count, for: operations.first)
    }
    for range in ranges {
      var place = range.lowerBound
      while place < range.upperBound {
        let rest = place..<range.upperBound
        let blocked = isPlain ? blocked(operations, rest, now) : place..<place
        if !blocked.isEmpty {
          bundle.unsent.append(blocked)
          count += blocked.count
          place = blocked.upperBound
          continue
        }
        let end = isPlain ? give(operations, rest, bundle.tag(0), bundle.reservation?.key, now) : place
        if end == place {
          let tag = bundle.tag(place)
          setApart(tag)
          if !give(tag, now) {
            left.append(tag)
            count += 1
          }
        }
        place = max(end, place + 1)
      }
    }
    if !bundle.unsent.isEmpty { left.append(bundle.tag) }
    return count
  }

  /// The first of these operations, as long as their connections have no room.
  private mutating func blocked(
    _ operations: borrowing ClientOperations, _ places: Range<Int>, _ now: UInt64
  ) -> Range<Int> {
    var end = places.lowerBound
    while end < places.upperBound, let link = link(for: operations.partitions[end], now), !links[link].hasRoom {
      end += 1
    }
    return places.lowerBound..<end
  }

  /// Adds the first of these operations to the next REQUESTs of a connection, as long as they belong there. Returns the
  /// place of the first that doesn't, or that needs more than that.
  ///
  /// `tag` and `key` are those of the first of the bundle.
  private mutating func give(
    _ operations: borrowing ClientOperations, _ places: Range<Int>, _ tag: ClientConnection.Tag, _ key: SessionKey?,
    _ now: UInt64
  ) -> Int {
    let first = places.lowerBound
    guard let link = link(for: operations.partitions[first], now) else { return first }
    let (node, limit) = (links[link].node, links[link].connection.batchLimit - FrameLayout.headCount)
    let most = min(places.upperBound, first + Self.maximumPending - links[link].connection.pending)
    let room = Self.maximumUnsent - links[link].connection.unsent
    var end = first
    while end < most, operations.range(end).count <= limit, operations.range(first..<end).count < room {
      let partition = operations.partitions[end]
      guard self.link(for: partition, now) == link,
        !operations.first.isContent || writes.minimum(partition, at: node, in: ring) == nil,
        keepsOrder(partition, at: link)
      else { break }
      end += 1
    }
    links[link].connection.add(operations, first..<end, tag, key: key)
    return end
  }
}
