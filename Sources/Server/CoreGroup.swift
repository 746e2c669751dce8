import Reactor

/// The cores that one thread runs: its own, and any guests.
///
/// A round waits once for all of them, and gives at most one turn to each that has work. The turns overlap, so that a
/// request can go to its shard and back within one round. Such mail is passed directly, without a mailbox.
struct CoreGroup: ~Copyable {
  typealias Driver = UnsafeMutablePointer<CoreDriver>

  let host: Driver
  /// In the order of their indexes, which puts shards first.
  private(set) var members: [Driver]
  var timer = TurnTimer()
  /// The members by index; nil for the cores of other threads.
  private var byIndex: [Driver?]
  private var round: UInt64 = 0
  private var openTurns = 0
  /// False while all cores are members and have emptied their mailboxes.
  private var usesMailboxes = true
  private var mailYield = MailYield()

  init(host: Driver, cores: Int) {
    (self.host, members) = (host, [host])
    byIndex = (0..<cores).map { $0 == host.pointee.index ? host : nil }
  }

  mutating func admit(_ guest: Driver) {
    host.pointee.loop.admit(&guest.pointee.loop)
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
    for member in members { (member.pointee.deadline, member.pointee.rounds) = (0, (0, 0)) }
  }

  /// Waits for work, at most until `latest`, and does it.
  mutating func runRound(latest: UInt64) {
    wait(latest: latest)
    round &+= 1
    if members.count == 1 {
      begin(host)
      end(host)
    } else {
      runOverlappingTurns()
    }
    usesMailboxes = members.count < byIndex.count
    host.pointee.loop.recycle()
  }

  @inline(__always)
  private mutating func wait(latest: UInt64) {
    var deadline = latest
    for member in members { deadline = min(deadline, member.pointee.deadline) }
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

  private mutating func runOverlappingTurns() {
    let now = Clock.monotonic()
    for member in members
    where member.pointee.loop.hasEvents || member.pointee.deadline <= now
      || usesMailboxes && member.pointee.hasIncomingMail
    {
      begin(member)
    }
    // Requests go to the shards. Their replies follow, before the turns of the other cores end.
    for member in members.reversed() where isOpen(member) {
      member.pointee.prepareMail()
      passMail(from: member, isTurnOver: false)
    }
    while openTurns > 0 {
      for member in members where isOpen(member) { end(member) }
    }
  }

  @inline(__always)
  private func isOpen(_ member: Driver) -> Bool { member.pointee.rounds.begun != member.pointee.rounds.ended }

  private mutating func begin(_ member: Driver) {
    member.pointee.rounds.begun = round
    openTurns &+= 1
    member.pointee.beginTurn(readsMailboxes: usesMailboxes, &timer)
  }

  private mutating func end(_ member: Driver) {
    member.pointee.rounds.ended = round
    openTurns &-= 1
    member.pointee.endTurn(readsMailboxes: usesMailboxes)
    guard byIndex.count > 1, passMail(from: member, isTurnOver: true) else { return }
    if member.pointee.hasOutgoingMail { member.pointee.deadline = 0 }
  }

  /// Mail for other threads waits for the end of the turn, and mail for a member whose turn is over for the next
  /// round. Returns whether there was any mail.
  @discardableResult
  private mutating func passMail(from sender: Driver, isTurnOver: Bool) -> Bool {
    var start = 0
    while let index = sender.pointee.nextRecipient(from: start) {
      start = index &+ 1
      guard let recipient = byIndex[index] else {
        if isTurnOver, sender.pointee.sendMail(to: index) { mailYield.hasSent = true }
        continue
      }
      guard recipient.pointee.rounds.ended != round else { continue }
      if !isOpen(recipient) { begin(recipient) }
      sender.pointee.deliverMail(to: &recipient.pointee)
      // The sender's turn ends first, so it would get these replies a round later.
      if !isTurnOver, index > sender.pointee.index { recipient.pointee.deliverMail(to: &sender.pointee) }
    }
    return start > 0
  }
}
