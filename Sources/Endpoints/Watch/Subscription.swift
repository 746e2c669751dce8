import Wire

/// What all clients of a core are told that watch the same keys. Changes are asked for and made into events once, and
/// each client gets them from here: one that takes them slowly a little later, and one that is too slow reads the logs
/// by itself until it has caught up.
final class Subscription {
  let reader: WatchReader
  /// The latest events. Those before `head` are gone; the number of the one at `head` is `first`.
  private var pieces: [WatchPiece] = []
  private var head = 0
  private(set) var first: UInt64 = 0
  private(set) var bytes = 0
  private var markText = EventText()
  /// How far logs are known before the first of them.
  private(set) var start: Watch
  /// Its clients, and how many of them got everything up to the last one in this round.
  var members: [WatchTask] = []
  var served = 0
  /// Whether more came meanwhile.
  var isAgain = false
  /// The member that hears next that the stream is alive.
  var beat = 0
  /// When its last client went (monotonic nanoseconds).
  var deserted: UInt64 = 0

  /// Bytes of events that are always kept.
  static var leastBytes: Int { 64 << 10 }

  init(_ reader: WatchReader) {
    self.reader = reader
    start = reader.watch.position
    reader.subscription = self
  }

  /// The number of the events that come next.
  var next: UInt64 { first + UInt64(pieces.count - head) }

  /// The events of a number that aren't gone, and their text.
  subscript(number: UInt64) -> WatchPiece { pieces[head + Int(number - first)] }
  func text(_ number: UInt64) -> EventText { pieces[head + Int(number - first)].text }

  /// A mark behind the last of them.
  var mark: EventText {
    if markText.isEmpty {
      var piece = WatchPiece()
      piece.appendMark(reader.watch.mark)
      markText = piece.text
    }
    return markText
  }

  func append(_ piece: WatchPiece) {
    markText = EventText()
    if piece.text.isEmpty, bytes == 0, members.allSatisfy({ $0.next == next }) {
      // Nobody lacks anything: the lists can be the same ones.
      start = reader.watch.position
      return
    }
    bytes += piece.text.size
    pieces.append(piece)
  }

  /// Lets go of the oldest events.
  func removeFirst() {
    for place in pieces[head].places { start.set(place) }
    bytes -= pieces[head].text.size
    pieces[head] = WatchPiece()
    head += 1
    first += 1
    if head > 64, head > pieces.count / 2 {
      pieces.removeFirst(head)
      head = 0
    }
  }

  /// Lets clients go. The others move up, so the round begins anew: whoever has everything costs little.
  func removeMembers(where isGone: (WatchTask) -> Bool) {
    members.removeAll(where: isGone)
    served = 0
  }

  /// Whether somebody who knows logs up to these offsets lacks nothing but what is here. If they are the client's own
  /// words, it can't know more than there is.
  func covers(_ watch: Watch, isChecked: Bool) -> Bool {
    guard watch.life == reader.watch.life else { return false }
    for partition in 0..<partitionCount {
      let known = watch.offsets[partition]
      guard known >= start.asOf[partition] ?? start.offsets[partition] else { return false }
      if !isChecked, known > reader.watch.offsets[partition] { return false }
    }
    return true
  }

  /// Whether somebody who knows logs up to these offsets needs no others than everybody.
  func isBeyond(_ known: [UInt64]) -> Bool {
    for partition in 0..<partitionCount where known[partition] > reader.watch.offsets[partition] { return false }
    return reader.watch.asOf.isEmpty
  }
}

/// Everybody who watches maps, on one core.
struct WatchState {
  /// The large values of watchers and followers.
  var values = LargeValues()
  /// The readers of subscriptions that may go on in the next turn, and those of single clients.
  var ready: [WatchReader] = []
  var catchingUp = CatchUpQueue()
  /// By what they are about; and in a fixed order.
  private var byTopic: [WatchTopic: Subscription] = [:]
  private(set) var subscriptions: [Subscription] = []
  /// When some clients hear next that their streams are alive (monotonic nanoseconds).
  var nextBeat = UInt64.max
  /// Whether some connections have ended.
  var hasGone = false
  /// Whether clients are still to get what came.
  var isUnfinished = false

  subscript(topic: WatchTopic) -> Subscription? { byTopic[topic] }

  mutating func add(_ subscription: Subscription) {
    byTopic[subscription.reader.watch.topic] = subscription
    subscriptions.append(subscription)
  }

  mutating func remove(_ subscription: Subscription) {
    byTopic[subscription.reader.watch.topic] = nil
    subscriptions.removeAll { $0 === subscription }
  }

  /// When a turn is wanted for any of them (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 {
    !ready.isEmpty || isUnfinished || values.hasReleases ? 0 : min(nextBeat, catchingUp.deadline)
  }

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    for subscription in subscriptions {
      if subscription.served > subscription.members.count { return "more clients are served than there are" }
      if subscription.members.contains(where: { $0.next < subscription.first || $0.next > subscription.next }) {
        return "a client waits for events that are gone"
      }
    }
    return byTopic.count == subscriptions.count ? nil : "two subscriptions have one topic"
  }
}
