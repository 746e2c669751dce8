import Wire

/// A request that several cores answer together. Lives on the core where it came in; a slow path, so a class.
final class Gather {
  enum Kind: UInt8 { case metrics, cluster, list, batch, settings, lost, log, watch, snapshot }

  let kind: Kind
  /// Its name in mail, from 1; 0 while it has needed no other core.
  var id: UInt32 = 0
  /// The request. Its connection pointer is only good until another core was asked; then `connection` and `gap` count.
  let entry: BatchEntry
  let connection: ConnectionID
  var gap: UnsafeMutablePointer<Chunk>?
  /// Answers still to come.
  var expected: Int
  /// What is shown in the end, as far as it is made.
  var text: [UInt8] = []
  /// The same of a list of messages, in memory of its own.
  var list: UnsafeRawBufferPointer?
  /// The same of a large page of messages, which other clients may be sent too.
  var sharedBody: SharedBuffers.Reference?
  var contentType = ContentType.json
  /// Of a message: its type if that has no code, and of whatever has one, the revision and the place that was made.
  var literal: [UInt8] = []
  var status = Status.ok
  var revision: Revision?
  var location: [UInt8] = []
  /// Of messages: how they are shown, from where on, and whether others follow for as long as the client is there.
  var page = LogPage.Form.none
  var log = LogReader()
  var stream = false
  /// Of a stream: what is still to be written of the text that was made last, and when something was (monotonic
  /// nanoseconds).
  var rest = StreamBuffer()
  var framing = StreamFraming()
  var spokeAt: UInt64 = 0
  /// Whether it is among the streams that continue in the next turn, because this turn's budget was spent.
  var isYielding = false
  /// Of a map that is watched: who reads for the client; then who tells it, and the number of the events that are next.
  weak var reader: WatchReader?
  weak var subscription: Subscription?
  var place: UInt64 = 0
  /// How far it knows logs where that is further than the others do; the number of the first events whose marks say
  /// more than its own; and whether it is yet to get a mark.
  var known: [UInt64]?
  var marksFrom: UInt64 = 0
  var wantsMark = false
  /// Of an append that can be repeated: the operation as in a REQUEST, and until when it may be (monotonic
  /// milliseconds).
  var repetition: [UInt8] = []
  var deadline: UInt64 = 0
  /// Of a batch: the answers in order; whether it is one operation, whose answer has all of them.
  var parts: [[UInt8]] = []
  var isAtomic = false
  /// Their bytes, which are counted in `Core.collectedBytes`.
  var partBytes = 0
  /// Of a snapshot: how far it is; of one that comes back, too.
  var snapshot: SnapshotStream?
  var restore: SnapshotRestore?
  /// Of a listing: what is asked, and how many keys there are so far.
  var listing = FrameListing()
  /// The partitions that may have keys of the map.
  var scope = 0..<partitionCount
  var slotsLeft = 0
  var map: [UInt8] = []
  var prefix: [UInt8] = []
  /// Of one that shows more than keys, or has an order: how far that is.
  var sorted: SortedListing?
  /// Of a listing: whether a part of it may be stale.
  var staleness = Staleness.none
  /// Why it can't be answered as a whole: a status and its sentence.
  var failure: (status: Status, sentence: [UInt8], problem: Problem)?
  /// Of `/v1/cluster`: the numbers of all partitions' data are shown, too.
  var showsData = false
  /// Of `/metrics`: the sum so far.
  var values: MetricsSum?
  /// Of `/v1/lost`: what the ledgers said so far.
  var lost = LostPage()

  init(_ entry: BatchEntry, kind: Kind, expected: Int) {
    self.entry = entry
    self.kind = kind
    self.expected = expected
    connection = entry.connection.pointee.id
  }

  deinit { list?.deallocate() }
}

/// A part of a gather for another core; the map's name and the prefix follow.
struct GatherRequest {
  var id: UInt32 = 0
  var sender: UInt32 = 0
  var kind: UInt8 = 0
  var mapCount: UInt32 = 0
  var prefixCount: UInt32 = 0
  /// Of the prefix, the last bytes that are the terms of a listing.
  var termsCount: UInt32 = 0
  var settings = MapSettings()
  var listing = FrameListing()
}

/// The answer to a part of a gather; `count` bytes follow.
struct GatherReply {
  var id: UInt32
  var kind: UInt8
  var count: UInt32 = 0
  var page = ListingPage()
}
