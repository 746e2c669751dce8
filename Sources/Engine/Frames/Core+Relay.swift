import Basics
import Wire

// Sending operations on to the node that owns their partition ("relaying", to tell it from the mail between cores).
//
// An operation is relayed by the node that a client asked, again if whoever got it didn't execute it, and by nobody
// else: a node never relays what another one relayed to it.
extension Core {
  /// Why an operation can't be relayed now, as its result; nil if it can. It is surely not executed then.
  @inline(always)
  package mutating func refusal(_ place: Destination, _ operation: UnsafePointer<Operation>) -> OperationResult? {
    refusal(place, operation, keepsOrder: operation.pointee.kind.isWrite || !operation.pointee.kind.isListing)
  }

  /// The same. Unless `keepsOrder`, the operation may overtake those of its partition that are held.
  mutating func refusal(_ place: Destination, _ operation: UnsafePointer<Operation>, keepsOrder: Bool)
    -> OperationResult?
  {
    if operation.pointee.isRelayed, !shard.relaysOn { return shard.wrongOwner(operation.pointee.key.partition) }
    let isCutOff = operation.pointee.kind.isWrite && !shard.cluster.hasLease
    let isRead = !operation.pointee.kind.isWrite
    // Behind one of its partition that waits, since it came later.
    let isLater = keepsOrder && operations.queue.blocks(operation.pointee.key)
    guard let index = place.link, !isLater else {
      if shard.cluster.isStalled(operation.pointee.key.partition) {
        return OperationResult(isRead ? .stalledRead : isCutOff ? shard.noLease : .stalled)
      }
      return OperationResult(isRead ? .noOwnerRead : isCutOff ? shard.noLease : .noOwner)
    }
    let link = links[index]
    guard isRead ? canAsk(index) : link.isUsable else {
      return OperationResult(isRead ? .ownerUnreachableRead : isCutOff ? shard.noLease : .ownerUnreachable)
    }
    let size = operation.pointee.body.count + (operation.pointee.staged?.filled ?? 0)
    // A value beyond the limit goes when little else waits. Questions of watchers and workers always do.
    // It doesn't shut out small operations: a quarter of the limit is theirs.
    let isSmall = size <= 4096 && link.pointee.operations * 4096 < limits.linkBytes / 4 - 4096
    guard isSmall || link.pointee.bytes <= limits.linkBytes / 16 || link.pointee.bytes + size <= limits.linkBytes,
      operations.postponed.count < limits.waitingAnswers
    else {
      if shard.pacesUploads, size > Limits.largeValue { return OperationResult(.makingRoom) }
      shard.metrics.count(.overloaded)
      return OperationResult(.ownerBusy)
    }
    return nil
  }

  /// Whether a node can be asked for a read. One that is cut off asks only those that it heard of lately: what a link
  /// that is about to be given up carries would be answered late, and with nothing.
  func canAsk(_ link: Int) -> Bool {
    guard links[link].isUsable else { return false }
    if shard.cluster.hasLease { return true }
    return links[link].pointee.state == .up
      && monotonicMilliseconds < links[link].pointee.heard + 2 * UInt64(limits.linkPing)
  }

  /// Sends an operation over a link; `refusal` has let it through.
  package mutating func relay(_ operation: UnsafePointer<Operation>, over link: Int, _ target: ReplyTarget) {
    relay(operation, over: link, for: Requester(reply: target, core: index))
  }

  /// The same for whoever asked, on this core or another one.
  mutating func relay(_ operation: UnsafePointer<Operation>, over link: Int, for target: Requester) {
    // Only instead of the owner: without one, a read that the replica returns would have nowhere to go.
    if operations.zoneReads.isEnabled,
      link == Int(shard.cluster.routes.table[Int(operation.pointee.key.partition.rawValue)].owner),
      let (replica, read) = operations.zoneReads.route(operation, operations.postponed, now: monotonicMilliseconds),
      replica != link, links[replica].pointee.state == .up, refusal(.link(replica), operation) == nil
    {
      return withUnsafePointer(to: read) { relay($0, over: replica, for: target) }
    }
    shard.metrics.count(.relayed)
    // The owner keeps the time; this node only makes sure that somebody answers.
    let token = operations.postponed.add(
      target, .relay, operation.pointee.kind, operation.pointee.key.partition,
      deadline: shard.deadline(of: operation) + UInt64(limits.linkGrace), now: monotonicMilliseconds,
      result: OperationResult(status: .unknownResult))
    operations.postponed.fixDeadline(token, of: operation)
    write(operation, token, to: links[link])
  }

  /// Sends an operation that waited; `refusal` has let it through. The owner has the time that is left.
  mutating func relay(held operation: UnsafeMutablePointer<Operation>, _ token: WaitToken, over link: Int) {
    shard.metrics.count(.relayed)
    if let deadline = operations.postponed.find(token)?.pointee.deadline {
      if !operation.pointee.hasOptions { operation.pointee.options = OperationOptions() }
      operation.pointee.hasOptions = true
      operation.pointee.options.timeout = shard.timeout(until: deadline)
      operations.postponed.postpone(token, to: deadline + UInt64(limits.linkGrace))
    }
    operations.postponed.change(token, .relay, OperationResult(status: .unknownResult))
    write(operation, token, to: links[link])
  }

  /// Writes an operation into the frame that is open, or into one of its own. Returns that frame.
  @discardableResult
  private mutating func write(
    _ operation: UnsafePointer<Operation>, _ token: WaitToken, to link: UnsafeMutablePointer<Link>
  ) -> UnsafeMutablePointer<LinkFrame> {
    var isLongWait: Bool = false
    if RelayedPoll.mayWait(operation) {
      operations.postponed.markRelayedPoll(token)
      isLongWait = RelayedPoll.isLong(operation)
    } else {
      operations.queue.relayed(operation, token, shard)
    }
    if operations.zoneReads.isEnabled, operation.pointee.kind.isWrite {
      operations.zoneReads.noteSentWrite(token, to: operation.pointee.key.partition, operations.postponed)
    }
    if RelayedPoll.needsRenewal(operation), let since: UInt64 = operations.postponed.find(token)?.pointee.since,
      case let interval = RelayedPoll.interval(after: monotonicMilliseconds - since),
      operation.pointee.options.timeout > interval
    {
      var poll = operation.pointee
      poll.options.timeout = UInt32(interval)
      let frame = withUnsafePointer(to: poll) { write($0, token, to: link) }
      frame.pointee.entries[frame.pointee.count - 1].renewal = monotonicMilliseconds + RelayedPoll.firstInterval / 2
      return frame
    }
    var form = RequestForm(operation)
    let partition = operation.pointee.key.partition
    if operation.pointee.isLinearizableRead {
      form.confirmsOwner = replicator.confirms(link.pointee.node, asOwnerOf: partition, shard)
    }
    let isBehind =
      link.pointee.hasInterleaved && link.pointee.isBehindInterleaved(partition, queued: link.pointee.queue.count)
    link.pointee.operations += 1
    if operation.pointee.staged != nil || form.value.count > limits.stagedBody {
      let frame = link.writeLong(operation, form, token)
      links.countValue(of: frame, by: 1)
      if shard.pacesUploads, operation.pointee.kind == .put, !RelayedPoll.mayWait(operation), !isShuttingDown {
        operations.queue.block(operation.pointee.key, behind: token)
        frame.pointee.blocksKey = true
      }
      if isBehind || frame.pointee.valueCount > limits.uninterruptedValue {
        (frame.pointee.partition, link.pointee.hasInterleaved) = (partition, true)
      }
      return frame
    }
    var frame: UnsafeMutablePointer<LinkFrame>!
    form.write { room in
      let behind: PartitionID? = isBehind ? partition : nil
      frame = isLongWait ? link.frameForLongWait(behind: behind, room: room) : link.frame(behind: behind, room: room)
      defer { frame.pointee.add(token, room: room) }
      link.pointee.bytes += room
      return frame.pointee.base + frame.pointee.end
    }
    return frame
  }

  // MARK: Handing over

  /// Hands frames over where the connection has room for more.
  mutating func pumpLinks() {
    for link in links.all where !link.pointee.queue.isEmpty && link.pointee.state == .up { pump(link) }
  }

  private mutating func pump(_ link: UnsafeMutablePointer<Link>) {
    guard let connection = connections.find(link.pointee.connection!), connection.pointee.state == .open else { return }
    if link.pointee.queue.count == 1, links.cork.holds(framesFor: connection) { return }
    if link.pointee.hasInterleaved {
      let unsent = connection.pointee.peer!.pointee.interleaver.requestCount
      link.pointee.interleaved = link.pointee.interleaved.suffix(unsent)
      link.pointee.hasInterleaved = unsent > 0 || link.pointee.queue.contains { $0.pointee.partition != nil }
    }
    var position = 0
    while position < link.pointee.queue.count, connection.pointee.output.unsent < limits.unsentBytes / 4 {
      if let partition = link.pointee.queue[position].pointee.partition,
        link.pointee.isBehindInterleaved(partition, queued: position)
      {
        position += 1
        continue
      }
      let frame = link.pointee.queue.remove(at: position)
      frame.pointee.end <= link.pointee.frameLimit ? handOver(frame, link, connection) : refuseTooLong(frame, link)
    }
  }

  private mutating func handOver(
    _ frame: UnsafeMutablePointer<LinkFrame>, _ link: UnsafeMutablePointer<Link>,
    _ connection: UnsafeMutablePointer<Connection>
  ) {
    let base = frame.pointee.base
    let length = frame.pointee.end
    frame.pointee.id = link.pointee.nextID
    link.pointee.nextID += 1
    link.pointee.flight.append(frame.pointee.isLongWait ? nil : frame)
    if frame.pointee.isLongWait { link.pointee.longWaits[frame.pointee.id] = frame }
    FrameLayout.seal(
      base, length: length, .request, isLong: frame.pointee.isLong, isForwarded: true, count: frame.pointee.count,
      id: frame.pointee.id, connection.pointee.peer!.pointee.outgoing)
    shard.metrics.count(.framesSent)
    if let partition = frame.pointee.partition, connections.interleaves(frame.pointee.valueCount, on: connection, shard)
    {
      frame.pointee.holds += 1
      link.pointee.interleaved.append(partition)
      let head = [UInt8](UnsafeRawBufferPointer(start: base, count: length))
      return connections.interleave(
        .init(head: head, bytes: frame.pointee.value, request: frame), on: connection, &shard)
    }
    // Small frames are copied behind each other; of a larger one only the head is, and the rest is sent from its place.
    let copied = length <= limits.copiedValue ? length : FrameLayout.headCount
    let chunk = connections.reserve(connection, copied)
    chunk.end.copyMemory(from: base, byteCount: copied)
    connections.advance(connection, chunk, copied)
    if copied < length {
      frame.lend(UnsafeRawBufferPointer(start: base + copied, count: length - copied), chunk, connection)
    }
    guard frame.pointee.isLong, frame.pointee.valueCount > 0 else { return }
    let value = frame.pointee.value
    if chunk.pointee.tail == nil { return frame.lend(value, chunk, connection) }
    // A send starts with bytes of a page.
    let next = connections.chunks.take()
    connection.pointee.output.append(next)
    let lead = min(8, value.count)
    next.end.copyMemory(from: value.baseAddress!, byteCount: lead)
    connections.advance(connection, next, lead)
    if lead < value.count { frame.lend(UnsafeRawBufferPointer(rebasing: value[lead...]), next, connection) }
  }

  private mutating func refuseTooLong(
    _ frame: UnsafeMutablePointer<LinkFrame>, _ link: UnsafeMutablePointer<Link>
  ) {
    for position in 0..<frame.pointee.count {
      complete(frame.pointee.entries[position].token, OperationResult(.tooLongForOwner))
    }
    link.pointee.bytes -= frame.pointee.end + frame.pointee.valueCount - FrameLayout.headCount
    link.pointee.operations -= frame.pointee.count
    drop(frame)
  }

  // MARK: Not executed

  /// What whoever waits is told when a link breaks: a read can simply be repeated.
  func linkLost(_ token: WaitToken) -> OperationResult {
    OperationResult(operations.postponed.find(token)?.pointee.kind.isWrite == false ? .ownerUnreachableRead : .linkLost)
  }

  /// Gives an answer that waits for another node, if anybody still waits for it.
  @inline(__always)
  package mutating func complete(_ token: WaitToken, _ result: OperationResult, pin: Pin = .none) {
    guard let target = operations.postponed.removeIfBare(token, newerThan: shard.latestDelayed) else {
      return removeAndGive(token, result, pin: pin)
    }
    deliver(target, result, pin: pin)
  }

  @inline(never)
  private mutating func removeAndGive(_ token: WaitToken, _ result: OperationResult, pin: Pin) {
    guard let answer = operations.postponed.remove(token) else {
      return connections.release(pin, of: result.value, &shard)
    }
    give(answer, result, pin: pin)
  }

  /// An operation that was surely not executed waits until it can be sent again, in front of those of its partition
  /// that were never sent.
  ///
  /// - Parameters:
  ///   - version: of the topology that should be known before; 0 for any newer or after a moment.
  ///   - cause: why it was not executed, unless its owner has moved or is unreachable.
  mutating func tryAgain(
    _ entry: LinkFrame.Entry, of frame: UnsafeMutablePointer<LinkFrame>, version: UInt64, cause: Problem? = nil
  ) {
    guard let answer = operations.postponed.find(entry.token) else { return }
    let isWrite = answer.pointee.kind.isWrite
    let moved: Problem =
      version == 0
      ? isWrite ? .ownerUnreachable : .ownerUnreachableRead : isWrite ? .ownerMoved : .ownerMovedRead
    guard operations.queue.count < limits.waitingAnswers else { return complete(entry.token, OperationResult(moved)) }
    shard.metrics.count(.relayRetries)
    if operations.zoneReads.isEnabled, answer.pointee.kind.readsOneKey {
      operations.zoneReads.noteReturnedRead(of: answer.pointee.partition, now: monotonicMilliseconds)
    }
    // Here it waits for as long as its client says.
    operations.postponed.postpone(entry.token, to: answer.pointee.deadline - UInt64(limits.linkGrace))
    if frame.pointee.isLong {
      // Its value may still be lent to the connection: it waits from when that has let go of it.
      frame.pointee.again = (entry.token, version, cause ?? .ownerMoved)
      return
    }
    let view = OperationView(frame.pointee.base + Int(entry.offset))
    let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: FrameLayout.padded(view.length), alignment: 16)
    bytes.copyMemory(from: UnsafeRawBufferPointer(start: view.base, count: bytes.count))
    let partition = answer.pointee.partition
    operations.postponed.change(entry.token, .owner, OperationResult(moved))
    operations.enqueue(
      HeldOperation(token: entry.token, partition: partition, bytes: bytes, wait: shard.news(version)), shard)
  }

  /// Reads an operation that was kept as in a REQUEST; what it points to is in those bytes and in scratch memory.
  ///
  /// - Parameter value: where its value is.
  mutating func read(
    _ bytes: UnsafeMutableRawBufferPointer, value: HeldOperation.Value = .inBytes,
    into operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    let view = OperationView(bytes.baseAddress!)
    var hasValue = false
    if case .inBytes = value { hasValue = true }
    try keyspace.decode(view, hasValue: hasValue, into: operation, &shard)
    switch value {
    case .inBytes: return
    case .staged(let staged): operation.pointee.staged = staged
    case .block(let block): operation.pointee.body = UnsafeRawBufferPointer(block)
    }
    if operation.pointee.hasOptions { Fingerprint.assign(to: operation) }
  }

  /// The partition has become this node's in the meantime.
  mutating func runHere(_ operation: UnsafeMutablePointer<Operation>, _ token: WaitToken, core: Int) {
    guard let answer = operations.postponed.remove(token) else { preconditionFailure("nobody waits for \(token)") }
    let remaining = UInt32(clamping: answer.deadline - min(answer.deadline, monotonicMilliseconds))
    if operation.pointee.mayLongPoll {
      operation.pointee.options.timeout = remaining
    } else if operation.pointee.hasExplicitTimeout || operation.pointee.hasOptions && !operation.pointee.kind.isWrite {
      operation.pointee.options.timeout = max(remaining, 1)
    }
    shard.free(answer)
    if core != index { return shard.forward(operation, to: core, answer.target.reply) }
    execute(operation, for: answer.target)
  }
}

extension Shard {
  /// A planted bug.
  fileprivate var relaysOn: Bool {
    #if DEBUG
      return configuration.mutation == .relaysOn
    #else
      return false
    #endif
  }

  /// What an operation that comes back waits for.
  func news(_ version: UInt64) -> HeldOperation.Wait {
    .news(after: version, known: cluster.routes.version, since: monotonicMilliseconds)
  }
}

extension Problem {
  static var wrongOwner: Problem {
    Problem(
      .wrongOwner,
      "Not applied: this node does not own the key's partition, and the request has already been forwarded once.")
  }
  static var noOwner: Problem {
    Problem(
      .unavailable, "Not applied: the key's partition has no owner at the moment. Try again shortly.", isTransient: true
    )
  }
  static var ownerUnreachable: Problem {
    Problem(
      .unavailable, "Not applied: the node that owns the key can't be reached from here. Try again shortly.",
      isTransient: true)
  }
  static var ownerBusy: Problem {
    Problem(
      .unavailable, "Not applied: too many operations are queued for the node that owns the key. Try again shortly.")
  }
  static var ownerMoved: Problem {
    Problem(
      .unavailable, "Not applied: the key's partition is moving to another node. Try again shortly.", isTransient: true)
  }
  static var ownerMovedRead: Problem {
    Problem(.unavailable, "The key's partition is moving to another node. Try again shortly.", isTransient: true)
  }
  static var tooLongForOwner: Problem {
    Problem(
      .tooLarge, "Not applied: the operation exceeds the frame size limit of the node that owns the key (limits.frame)."
    )
  }
  static var resultDropped: Problem {
    Problem(
      .unknownResult,
      "Unknown: this node had no memory for the owner's response. Read the key, or retry with an Idempotency-Key.")
  }
  static var linkLost: Problem {
    Problem(
      .unknownResult,
      "Unknown: the connection to the node that owns the key was lost. Read the key, or retry with an Idempotency-Key.")
  }
}
