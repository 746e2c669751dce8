import Reactor

/// The cores that one thread runs: its own, and any guests.
///
/// A round waits once for all of them, and gives at most one turn to each that has work. The turns overlap, so that a
/// request can go to its shard and back within one round. Such mail is passed directly, without a mailbox.
/// Cores without work are not touched.
struct CoreGroup: ~Copyable {
  typealias Driver = UnsafeMutablePointer<CoreDriver>

  let host: Driver
  private let hostIndex: Int
  private(set) var members: [Driver]
  var timer = TurnTimer()
  /// The members by index; nil for the cores of other threads.
  private var byIndex: [Driver?]
  /// When each member's next turn is due, by index; `.max` for the cores of other threads.
  private let deadlines: UnsafeMutablePointer<UInt64>
  /// The members whose turn has begun in this round, and those whose turn is over. Shards come first.
  private var open = LoopSet()
  private var ended = LoopSet()
  /// False while all cores are members and have emptied their mailboxes.
  private var usesMailboxes = true
  private var mailYield = MailYield()

  init(host: Driver, cores: Int) {
    (self.host, hostIndex, members) = (host, host.pointee.index, [])
    byIndex = (0..<cores).map { $0 == host.pointee.index ? host : nil }
    deadlines = .allocate(capacity: cores)
    membersChanged()
  }

  deinit { deadlines.deallocate() }

  mutating func admit(_ guest: Driver) {
    host.pointee.loop.admit(&guest.pointee.loop, as: UInt8(guest.pointee.index))
    byIndex[guest.pointee.index] = guest
    membersChanged()
  }

  mutating func release(_ guest: Driver) {
    host.pointee.loop.release(&guest.pointee.loop)
    byIndex[guest.pointee.index] = nil
    membersChanged()
  }

  /// Continues after the thread's own core has been a guest elsewhere.
  mutating func resume() {
    host.pointee.loop.resume()
    membersChanged()
  }

  /// Each member takes a turn and reads its mailboxes, so that direct mail overtakes none.
  private mutating func membersChanged() {
    members = byIndex.compactMap { $0 }
    usesMailboxes = true
    for index in byIndex.indices { deadlines[index] = byIndex[index] == nil ? .max : 0 }
  }

  /// Waits for work, at most until `latest`, and does it.
  mutating func runRound(latest: UInt64) {
    if members.count == 1 {
      wait(until: min(latest, deadlines[hostIndex]))
      begin(hostIndex)
      end(hostIndex)
    } else {
      var earliest: UInt64 = .max
      for index in byIndex.indices { earliest = min(earliest, deadlines[index]) }
      wait(until: min(latest, earliest))
      runOverlappingTurns(earliest: earliest)
    }
    ended = LoopSet()
    usesMailboxes = members.count < byIndex.count
    host.pointee.loop.recycle()
  }

  @inline(__always)
  private mutating func wait(until time: UInt64) {
    var deadline: UInt64 = time
    // With a thread for each core, the receivers are seldom the next to run.
    if exchange(&mailYield.hasSent, with: false), deadline != 0, members.count > 1, !hasIncomingMail {
      mailYield.yield()
    }
    if deadline != 0 && usesMailboxes {
      for member in members { member.pointee.loop.announceSleep() }
      if hasIncomingMail { deadline = 0 }
    }
    host.pointee.loop.wait(deadline: deadline)
  }

  private var hasIncomingMail: Bool { members.contains { $0.pointee.hasIncomingMail } }

  /// - Parameter earliest: the first of the members' deadlines.
  private mutating func runOverlappingTurns(earliest: UInt64) {
    var ready: LoopSet = host.pointee.loop.guestsWithEvents
    if host.pointee.loop.hasEvents { ready.insert(hostIndex) }
    if case let now = Clock.monotonic(), earliest <= now {
      for index in byIndex.indices where deadlines[index] <= now { ready.insert(index) }
    }
    if usesMailboxes {
      for member in members where member.pointee.hasIncomingMail { ready.insert(member.pointee.index) }
    }
    ready.visit { begin($0) }
    // Requests go to the shards. Their replies follow, before the turns of the other cores end.
    var position: Int = byIndex.count
    while let index = open.last(before: position) {
      position = index
      byIndex[index]!.pointee.prepareMail()
      passMail(from: index, isTurnOver: false)
    }
    position = 0
    while let index = open.first(from: position) ?? open.first(from: 0) {
      position = index &+ 1
      end(index)
    }
  }

  private mutating func begin(_ index: Int) {
    open.insert(index)
    byIndex[index]!.pointee.beginTurn(readsMailboxes: usesMailboxes, &timer)
  }

  private mutating func end(_ index: Int) {
    open.remove(index)
    ended.insert(index)
    let member: Driver = byIndex[index]!
    deadlines[index] = member.pointee.endTurn(readsMailboxes: usesMailboxes)
    guard byIndex.count > 1, passMail(from: index, isTurnOver: true) else { return }
    if member.pointee.hasOutgoingMail { deadlines[index] = 0 }
  }

  /// Mail for other threads waits for the end of the turn, and mail for a member whose turn is over for the next
  /// round. Returns whether there was any mail.
  @discardableResult
  private mutating func passMail(from senderIndex: Int, isTurnOver: Bool) -> Bool {
    let sender: Driver = byIndex[senderIndex]!
    var start = 0
    while let index = sender.pointee.nextRecipient(from: start) {
      start = index &+ 1
      guard let recipient = byIndex[index] else {
        if isTurnOver, sender.pointee.sendMail(to: index) { mailYield.hasSent = true }
        continue
      }
      guard !ended.contains(index) else { continue }
      if !open.contains(index) { begin(index) }
      sender.pointee.deliverMail(to: &recipient.pointee)
      // The sender's turn ends first, so it would get these replies a round later.
      if !isTurnOver, index > senderIndex { recipient.pointee.deliverMail(to: &sender.pointee) }
    }
    return start > 0
  }
}
