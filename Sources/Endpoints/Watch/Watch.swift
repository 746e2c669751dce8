import Engine
import Topology
import Wire

/// Which keys are watched, and how they are told: whoever agrees in that gets the same events.
struct WatchTopic: Hashable {
  let map: [UInt8]
  let prefix: [UInt8]
  var showsValues = true

  /// Calls `body` with an operation that sends a request for changes to the owner of a partition.
  func withOperation(
    _ request: ChangePage, _ partition: PartitionID, timeout: UInt32,
    _ body: (Operation) -> OperationResult?
  ) -> OperationResult? {
    ([UInt8(ascii: "/")] + prefix).withUnsafeBytes { key in
      map.withUnsafeBytes { map in
        request.bytes.withUnsafeBytes { bytes in
          var operation = Operation(kind: .readChanges, key: KeyRef.listing(map, key, partition))
          operation.hasOptions = true
          operation.options.listing = FrameListing(partition: partition.rawValue, keys: 1, slots: 1)
          operation.options.readLevel = .committed
          operation.options.timeout = timeout
          operation.body = bytes
          return body(operation)
        }
      }
    }
  }
}

/// How far somebody who watches a map knows each partition's log, and who is asked for more.
struct Watch {
  /// The partitions that one core of one node tells about.
  struct Source {
    /// One of its partitions, by which it is asked.
    var partition: Int
    var feed: UInt32 = 0
    var next: UInt64 = 0
    var isAsked = false
    /// All that was there has been told.
    var isWhole = false
    /// It is asked no more: its partitions are to be looked for anew.
    var isGone = false
    /// It told of changes since it said how far its logs are, and is to say that; and whether it was asked for it.
    var hasNews = false
    var wantsPlaces = false
    var isCounting = false
    /// Bytes of records that it has sent since the reader was last up to date.
    var backlog: Int = 0
    var pace: PollPace = PollPace()
  }

  /// What a page adds to a position. The records point into the page.
  struct Changes {
    /// The partitions whose keys must be discarded first.
    var resets: [Int] = []
    var records: [RecordView] = []
  }

  private(set) var topic: WatchTopic
  /// Which data the offsets are of: see `ClusterState.life`.
  var life: UInt32
  /// By partition: the last record that is known; and of one that is being read from its beginning, up to where
  /// removals needn't be told.
  var offsets = [UInt64](repeating: 0, count: partitionCount)
  var asOf: [Int: UInt64] = [:]
  /// The partitions in which its clients know no key, until all logs are known. In any other, the offset 0 only says
  /// that the log was empty once: a client may have learnt of a key since, and must get its removal.
  private var blank: PartitionSet = .all
  private(set) var sources: [Source] = []
  /// By partition, which of them tells about it; -1 for none.
  private var source = [Int16](repeating: -1, count: partitionCount)
  /// How many partitions nobody tells about.
  private(set) var untold = partitionCount

  /// For a client that knows nothing.
  init(_ topic: WatchTopic, life: UInt32) {
    self.topic = topic
    self.life = life
  }

  /// For clients that know the logs at least up to these offsets.
  init(_ topic: WatchTopic, life: UInt32, offsets: [UInt64]) {
    (self.topic, self.life, self.offsets, blank) = (topic, life, offsets, PartitionSet())
  }

  /// The same position and sources, for a new reader of a longer prefix.
  func narrowed(to prefix: [UInt8]) -> Watch {
    var copy: Watch = self
    copy.topic = WatchTopic(map: topic.map, prefix: prefix)
    for number in sources.indices { (copy.sources[number].isAsked, copy.sources[number].backlog) = (false, 0) }
    return copy
  }

  /// Whether all partitions' logs are known to their ends.
  var isWhole: Bool { untold == 0 && sources.allSatisfy { $0.isGone || $0.isWhole } }

  /// The places of a source's partitions, as it is asked for what comes behind them.
  func places(of wanted: Int) -> [ChangePage.Place] {
    var places: [ChangePage.Place] = []
    for partition in 0..<partitionCount where source[partition] == Int16(wanted) { add(partition, to: &places) }
    return places
  }

  private func add(_ partition: Int, to places: inout [ChangePage.Place]) {
    places.append(ChangePage.Place(partition, offsets[partition]))
    if let known: UInt64 = asOf[partition] ?? (offsets[partition] == 0 && !blank.contains(partition) ? 0 : nil) {
      places.append(ChangePage.Place(partition, known, isAsOf: true))
    }
  }

  /// Sets how far a partition's log is known, as a list of places says it: one of the first time comes behind.
  mutating func set(_ place: ChangePage.Place) {
    if place.isAsOf {
      asOf[place.partition] = place.offset
    } else {
      if !asOf.isEmpty { asOf[place.partition] = nil }
      offsets[place.partition] = place.offset
    }
  }

  // MARK: Sources

  /// The first partition that nobody tells about, from this one on.
  func firstUntold(from first: Int) -> Int? { source[first...].firstIndex(of: -1) }

  /// A source for all partitions that nobody tells about yet and that `isSame` says are its own; its number. Nil if
  /// there are too many.
  mutating func addSource(_ partition: Int, _ isSame: (Int) -> Bool) -> Int? {
    let number = sources.firstIndex { $0.isGone } ?? sources.count
    guard number < Int(Int16.max) else { return nil }
    if number == sources.count { sources.append(Source(partition: partition)) }
    sources[number] = Source(partition: partition)
    for other in 0..<partitionCount where source[other] == -1 && isSame(other) { setSource(Int16(number), of: other) }
    return number
  }

  private mutating func setSource(_ number: Int16, of partition: Int) {
    untold += (number < 0 ? 1 : 0) - (source[partition] < 0 ? 1 : 0)
    source[partition] = number
  }

  /// A source was asked, or has answered.
  mutating func setAsked(_ number: Int, _ isAsked: Bool) {
    sources[number].isAsked = isAsked
    if isAsked { sources[number].isCounting = sources[number].wantsPlaces && sources[number].isWhole }
  }

  /// All sources are to say how far their logs are.
  mutating func askForPlaces() { for number in sources.indices { sources[number].wantsPlaces = true } }
  /// Whether a source that sent changes has yet to respond to that.
  var awaitsPlaces: Bool { sources.contains { $0.hasNews && $0.wantsPlaces && !$0.isGone } }
  /// Whether one is yet to say it that told of changes.
  var hasNews: Bool { sources.contains { $0.hasNews && !$0.isGone } }

  /// A source's number of before says nothing any more; how far the logs are known still does.
  mutating func restart(_ number: Int) {
    sources[number].feed = 0
    sources[number].isWhole = false
  }

  /// The same of all of them.
  mutating func restart() { for number in sources.indices { restart(number) } }

  /// A source doesn't tell about its partitions any more.
  mutating func lose(_ lost: Int) {
    sources[lost].isGone = true
    for partition in 0..<partitionCount where source[partition] == Int16(lost) { setSource(-1, of: partition) }
  }

  // MARK: Answers

  /// Notes what a source says of its partitions, and collects its changes. False if it tells about none of them.
  mutating func take(
    _ page: ChangePage, _ records: UnsafeRawBufferPointer, from number: Int, into changes: inout Changes
  ) -> Bool {
    let isFirst = !sources[number].isWhole
    let places = page.places.filter { source[$0.partition] == Int16(number) }
    changes.resets = places.filter(\.resets).map(\.partition)
    forget(changes.resets)
    var rest = records
    let stub = page.stub(records)
    for index in 0..<page.count {
      guard let record = index == page.count - 1 && stub != nil ? stub : try? RecordView(checking: rest) else { break }
      rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(record.room))
      let partition = Int(PartitionID(hash: record.hash).rawValue)
      guard source[partition] == Int16(number), record.offset.rawValue > offsets[partition] else { continue }
      changes.records.append(record)
      sources[number].backlog += record.room
      offsets[partition] = record.offset.rawValue
      sources[number].hasNews = true
    }
    for place in places {
      // While it tells for the first time, its places are how far the records go.
      let isOlder = !isFirst && !place.isAsOf && place.offset < offsets[place.partition]
      if !isOlder { set(place) }
    }
    if !topic.prefix.isEmpty, !sources[number].isCounting {
      sources[number].pace.record(changes: isFirst ? 0 : page.next &- sources[number].next, received: page.count)
      // Skipped changes make the offsets stale too, and a new owner would reset them.
      if sources[number].pace.isBusy { sources[number].hasNews = true }
    }
    sources[number].feed = page.feed
    sources[number].next = page.next
    if page.isWhole {
      sources[number].isWhole = true
      sources[number].backlog = 0
      if isFirst || sources[number].isCounting {
        sources[number].wantsPlaces = false
        sources[number].hasNews = false
      }
    }
    guard isFirst else { return true }
    // Those that it doesn't tell about are somebody else's.
    let told: PartitionSet = PartitionSet(places.map(\.partition))
    for partition in 0..<partitionCount where source[partition] == Int16(number) && !told.contains(partition) {
      setSource(-1, of: partition)
    }
    if told.isEmpty { lose(number) }
    if isWhole { blank = PartitionSet() }
    return !told.isEmpty
  }

  /// What is known of these partitions is void: all that they have follows.
  mutating func reset(_ partitions: [Int], into piece: inout WatchPiece) {
    piece.appendReset(partitions)
    forget(partitions)
  }

  private mutating func forget(_ partitions: [Int]) {
    for partition in partitions {
      set(ChangePage.Place(partition, 0))
      blank.insert(partition)
    }
  }

  // MARK: Marks

  /// The id that a client has until its first mark. It may know any part of the map then, so this is a mark of other
  /// data, which leads to a reset at nodes of every version.
  var startID: [UInt8] { Watch(topic, life: ~life).mark }

  /// Tells apart the marks of a map's modes, each of which has keys of its own.
  private var modeBits: UInt32 { topic.map.first == KeyRef.atomicMark ? 0x4154_4F4D : 0 }

  /// The id of a mark: whose data it is about, and how far each log is known; in Base64 that URLs and header fields can
  /// carry.
  var mark: [UInt8] {
    var bytes: [UInt8] = []
    let life = life ^ modeBits
    for shift in stride(from: 24, through: 0, by: -8) { bytes.append(UInt8(truncatingIfNeeded: life >> UInt32(shift))) }
    ChangePage.append(offsets, to: &bytes)
    return Base64.encodeForURL(bytes)
  }

  /// Goes on behind a mark; nil if it isn't one, false if it is about other data: then nothing is known.
  mutating func resume(_ text: UnsafeRawBufferPointer) -> Bool? {
    guard let bytes: [UInt8] = Base64.decodeFromURL(text), bytes.count > 4 else { return nil }
    let life = bytes[..<4].reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
    guard let offsets = ChangePage.offsets(bytes[4...], most: ChangePage.Place.end - 1) else { return nil }
    guard life == self.life ^ modeBits else { return false }
    self = Watch(topic, life: self.life, offsets: offsets)
    return true
  }
}
