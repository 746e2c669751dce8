package import Wire

/// One connection to a node, as the client sees it: received bytes in, bytes to send out. It greets the node, puts
/// operations into REQUESTs and finds the answer to each, and says what became of the others when it ends.
package struct ClientConnection: Sendable {
  /// Whose answer it is: a number that the caller has given to the operation.
  package typealias Tag = UInt64

  /// What became of an operation without an answer.
  package enum Fate: Equatable, Sendable {
    /// It wasn't executed, and won't be.
    case notExecuted
    /// It was sent: it may have been executed, or still be.
    case unknown
  }

  /// What the other side has told.
  package enum Event: Equatable, Sendable {
    /// WELCOME came: operations can be sent.
    case open(Greeting)
    /// The result of an operation.
    case answer(Tag, ClientAnswer)
    /// The results of operations of bundles.
    case page(ClientPage)
    /// The connection is over. The reason may be one that `CloseReason` doesn't know; nil if the node broke the rules.
    case closed(reason: UInt16?, String)
  }

  /// An operation that was given.
  private struct Entry {
    var tag: Tag
    /// The partition of which it keeps the order; nil if later operations may overtake it.
    var partition: PartitionID?
    /// Whether it belongs to a bundle.
    var isPart = false
    var isAnswered = false
  }

  /// A REQUEST that has been written: its operations, and how many have no answer yet.
  private struct Request {
    let id: UInt64
    /// Empty once all have an answer.
    var entries: [Entry]
    var unanswered: Int
    /// The count of all bytes written up to its end.
    let end: Int
  }

  /// Bytes of operations that share a frame at most. Longer ones go alone, with their value behind the frame.
  static var batchBytes: Int { 32 << 10 }
  /// Room for the head of a frame.
  private static let emptyHead = [UInt8](repeating: 0, count: FrameLayout.headCount)

  private var stream: FrameStream
  private var isClosed = false
  /// While an HTTP upgrade is under way: its response, and the HELLO that follows it.
  private var upgrade: (response: UpgradeResponse, hello: [UInt8])?

  private var output: [UInt8] = []
  private var outputStart = 0
  private var written = 0
  private var taken = 0

  /// The REQUESTs without an answer in the order of their ids, and some with.
  private var requests: [Request] = []
  private var answeredRequests = 0
  /// The operations that the next REQUEST has so far. It begins here in the output, with room for its head.
  private var batchStart = 0
  private var batchEntries: [Entry] = []
  /// Room for those of the one after it.
  private var spareEntries: [Entry] = []
  /// The last REQUEST that the node executed, if it has said so.
  private var lastExecuted: UInt64?

  /// Operations that were given and have no answer yet, and those of them whose node has nothing to wait for.
  package private(set) var pending = 0
  package private(set) var urgent = 0
  /// By partition, how many of them keep its order.
  private var ordered = [UInt16](repeating: 0, count: partitionCount)

  /// Starts with a HELLO.
  ///
  /// - Parameters:
  ///   - sender: a random id of this client.
  ///   - token: what the node may want to see, at most `Greeting.maximumToken` bytes; empty for none.
  ///   - ingress: the address, if the connection must first be upgraded from HTTP.
  package init(sender: UniqueID, token: [UInt8] = [], ingress: IngressAddress? = nil) {
    stream = FrameStream(sender: sender, takesValues: true)
    output = [UInt8](unsafeUninitializedCapacity: Greeting.maximumHello) { [stream] buffer, count in
      count = stream.hello(token: token, to: buffer.baseAddress!)
    }
    if let ingress { upgrade = (UpgradeResponse(), exchange(&output, with: ingress.upgradeRequest)) }
    written = output.count
  }

  /// Whether operations can be sent.
  package var isOpen: Bool { stream.greeting != nil && !isClosed }
  /// Bytes that wait to be sent.
  package var unsent: Int { output.count - outputStart }
  /// Whether it is in the middle of receiving a large reply.
  var isReceivingLargeReply: Bool { stream.partialCount >= Self.batchBytes }
  /// The operations that were sent, or are being sent, and have no reply yet.
  var unanswered: [Tag] { requests.flatMap { $0.entries.filter { !$0.isAnswered }.map(\.tag) } }
  /// Whether the node tells its clients who owns what.
  package var hasRing: Bool { version >= Greeting.ringVersion }
  /// The protocol version in use; 0 until the connection is open.
  var version: UInt16 { stream.greeting?.version ?? 0 }

  /// Bytes of the longest value that the node takes.
  var valueLimit: Int { stream.greeting.map { Int($0.valueLimit) } ?? 0 }

  /// Whether operations have no answer yet that keep the order of this partition.
  package func isBusy(_ partition: PartitionID) -> Bool { ordered[Int(partition.rawValue)] > 0 }

  /// REQUESTs that are kept in memory.
  package var remembered: Int { requests.count }

  // MARK: - Sending

  /// Adds an operation to the next REQUEST. Precondition: `isOpen`.
  ///
  /// - Parameter partition: where its key is, if the operation doesn't know; `isBusy` until there is an answer, unless
  ///   that may take long.
  package mutating func add(_ operation: borrowing ClientOperation, _ tag: Tag, in partition: PartitionID? = nil) {
    add(operation, tag, in: partition, key: nil)
  }

  /// The same with the session key of an operation that needs one.
  mutating func add(_ operation: borrowing ClientOperation, _ tag: Tag, in partition: PartitionID?, key: SessionKey?) {
    precondition(isOpen, "an operation before WELCOME")
    precondition(operation.needsSessionKey == (key != nil), "a session key is missing or has no place")
    let entry = Entry(tag: tag, partition: operation.isPatient ? nil : partition ?? operation.partition)
    if FrameLayout.headCount + operation.bytes.count > batchLimit, operation.count > operation.valueStart {
      count(entry)
      seal()
      return addLong(operation, entry, key)
    }
    operation.bytes.withUnsafeBytes { add($0, entry) }
    guard let key else { return }
    let start: Int = output.count - operation.bytes.count
    output.withUnsafeMutableBytes { key.write(into: $0.baseAddress! + start) }
  }

  /// Adds a short operation that neither keeps a partition's order nor counts as urgent. Precondition: `isOpen`.
  mutating func addUnordered(_ operation: borrowing ClientOperation, _ tag: Tag) {
    operation.bytes.withUnsafeBytes { add($0, Entry(tag: tag, partition: nil)) }
  }

  /// Adds operations of a bundle to the next REQUESTs. Each has room in one, by `batchLimit`. Precondition: `isOpen`.
  ///
  /// `tag` and `key` are those of the first of the bundle.
  mutating func add(_ operations: borrowing ClientOperations, _ places: Range<Int>, _ tag: Tag, key: SessionKey?) {
    var place = places.lowerBound
    while place < places.upperBound {
      beginBatch(operations.range(place).count)
      let end = operations.end(
        from: place, to: min(places.upperBound, place + maximumEntries),
        bytes: batchLimit - (output.count - batchStart))
      operations.bytes.withUnsafeBytes {
        output.append(contentsOf: UnsafeRawBufferPointer(rebasing: $0[operations.range(place..<end)]))
      }
      if let key {
        let offset: Int = output.count - operations.range(place..<end).upperBound
        output.withUnsafeMutableBytes { output in
          for place in place..<end {
            key.advanced(by: place).write(into: output.baseAddress! + (offset + operations.range(place).lowerBound))
          }
        }
      }
      for place in place..<end {
        let partition = operations.partitions[place]
        batchEntries.append(Entry(tag: tag + UInt64(place), partition: partition, isPart: true))
        ordered[Int(partition.rawValue)] += 1
      }
      pending += end - place
      urgent += end - place
      place = end
    }
  }

  /// Bytes that a frame may have.
  var batchLimit: Int {
    min(Int(stream.greeting!.frameLimit), FrameLayout.headCount + ClientConnection.batchBytes)
  }

  /// Operations that the REQUEST has room for.
  private var maximumEntries: Int { Int(UInt16.max) - batchEntries.count }

  private mutating func add(_ bytes: UnsafeRawBufferPointer, _ entry: Entry) {
    count(entry)
    beginBatch(bytes.count)
    output.append(contentsOf: bytes)
    batchEntries.append(entry)
  }

  /// Begins another REQUEST unless this one has room for an operation of so many bytes.
  private mutating func beginBatch(_ count: Int) {
    if !batchEntries.isEmpty, output.count - batchStart + count > batchLimit || maximumEntries == 0 { seal() }
    guard batchEntries.isEmpty else { return }
    batchStart = output.count
    output += ClientConnection.emptyHead
  }

  private mutating func count(_ entry: Entry) {
    pending += 1
    guard let partition = entry.partition else { return }
    urgent += 1
    ordered[Int(partition.rawValue)] += 1
  }

  /// The opposite: it has an answer.
  private mutating func discount(_ entry: Entry) {
    pending -= 1
    guard let partition = entry.partition else { return }
    urgent -= 1
    ordered[Int(partition.rawValue)] -= 1
  }

  /// Completes the REQUEST that has been begun.
  package mutating func seal() {
    guard !batchEntries.isEmpty else { return }
    let (start, length, count) = (batchStart, output.count - batchStart, batchEntries.count)
    let id = output.withUnsafeMutableBytes { stream.request($0.baseAddress! + start, length: length, count: count) }
    written += length
    requests.append(Request(id: id, entries: batchEntries, unanswered: count, end: written))
    batchEntries = []
    swap(&batchEntries, &spareEntries)
  }

  /// A frame that ends where the operation's value starts, and then the value.
  private mutating func addLong(_ operation: borrowing ClientOperation, _ entry: Entry, _ key: SessionKey?) {
    let (start, valueStart, end) = (operation.recordStart, operation.valueStart, operation.count)
    var frame = [UInt8](repeating: 0, count: FrameLayout.headCount) + operation.bytes[..<valueStart]
    let hash = operation.bytes.withUnsafeBytes { xxh3($0.baseAddress! + valueStart, count: end - valueStart, seed: 0) }
    let id = frame.withUnsafeMutableBytes {
      let base = $0.baseAddress!
      key?.write(into: base + FrameLayout.headCount)
      RecordLayout.seal(base + FrameLayout.headCount + start, valueStart: valueStart - start, valueHash: hash)
      return stream.request(base, length: $0.count, isLong: true, count: 1)
    }
    write(frame)
    write(operation.bytes[valueStart..<end])
    requests.append(Request(id: id, entries: [entry], unanswered: 1, end: written))
  }

  /// Asks the node for a sign of life.
  package mutating func ping() {
    guard isOpen else { return }
    seal()
    var frame = [UInt8](repeating: 0, count: FrameLayout.headCount)
    frame.withUnsafeMutableBytes { stream.ping(to: $0.baseAddress!) }
    write(frame)
  }

  private mutating func write(_ bytes: some Collection<UInt8>) {
    output += bytes
    written += bytes.count
  }

  /// Hands out the bytes that wait to be sent. `body` returns how many of them were taken.
  package mutating func send(_ body: (UnsafeRawBufferPointer) -> Int) {
    seal()
    guard outputStart < output.count else { return }
    let count = output.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[outputStart...])) }
    outputStart += count
    taken += count
    if outputStart == output.count {
      // Room for a long value isn't kept.
      output.removeAll(keepingCapacity: output.capacity <= 1 << 20)
      outputStart = 0
    } else if outputStart > max(ClientCore.maximumUnsent, unsent) {
      // No more bytes are moved than were sent.
      output.removeFirst(outputStart)
      outputStart = 0
    }
  }

  // MARK: - Receiving

  /// Takes received bytes and tells what they mean. After `closed` nothing more comes. Returns whether a frame ended.
  @discardableResult
  package mutating func receive(_ bytes: UnsafeRawBufferPointer, _ tell: (Event) -> Void) -> Bool {
    if let state: UpgradeResponse.State = upgrade?.response.receive(bytes) {
      finishUpgrade(state, tell)
      return false
    }
    var offset = 0
    var hasFrame = false
    do throws(CloseReason) {
      while !isClosed, let frame = try stream.next(bytes, &offset) {
        hasFrame = true
        try read(frame, tell)
      }
    } catch {
      isClosed = true
      let advice = stream.greeting == nil ? " Is that its --peer port?" : ""
      tell(.closed(reason: nil, "The node sent an invalid frame (\(error)).\(advice)"))
    }
    return hasFrame
  }

  private mutating func finishUpgrade(_ state: UpgradeResponse.State, _ tell: (Event) -> Void) {
    guard state != .incomplete, let hello: [UInt8] = upgrade.take()?.hello else { return }
    guard case .rejected(let reason) = state else { return write(hello) }
    isClosed = true
    tell(.closed(reason: nil, reason))
  }

  private mutating func read(_ frame: FrameView, _ tell: (Event) -> Void) throws(CloseReason) {
    switch frame.kind {
    case .reply: try reply(frame, tell)
    case .welcome: tell(.open(stream.greeting!))
    case .close:
      guard let (reason, sentence) = CloseFrame.read(frame) else { throw .malformed }
      isClosed = true
      lastExecuted = frame.id
      tell(.closed(reason: reason, String(decoding: sentence, as: UTF8.self)))
    default: break
    }
  }

  private mutating func reply(_ frame: FrameView, _ tell: (Event) -> Void) throws(CloseReason) {
    guard let place = place(of: frame.id) else { throw .outOfOrder }
    // Out of the list, so that nobody else has it: to change it copies nothing.
    var entries: [Entry] = []
    swap(&entries, &requests[place].entries)
    let count: Int
    do {
      count = try take(frame, &entries, tell)
    } catch {
      swap(&entries, &requests[place].entries)
      throw error
    }
    requests[place].unanswered -= count
    if requests[place].unanswered > 0 {
      swap(&entries, &requests[place].entries)
    } else {
      swap(&spareEntries, &entries)
      spareEntries.removeAll(keepingCapacity: true)
      answeredRequests += 1
      forgetAnswered()
    }
  }

  /// Where the REQUEST with this id is in the list; nil if it was never sent, or is forgotten.
  private func place(of id: UInt64) -> Int? {
    // Those that are left out are among the first ones: the ids of all others are consecutive.
    guard let last = requests.last?.id, id <= last else { return nil }
    if last - id < UInt64(requests.count), requests[requests.count - 1 - Int(last - id)].id == id {
      return requests.count - 1 - Int(last - id)
    }
    var (low, high) = (0, requests.count)
    while low < high {
      let middle = (low + high) / 2
      if requests[middle].id < id { low = middle + 1 } else { high = middle }
    }
    return requests[low].id == id ? low : nil
  }

  /// Takes results of the operations of a REQUEST. Returns how many there are.
  private mutating func take(
    _ frame: FrameView, _ entries: inout [Entry], _ tell: (Event) -> Void
  ) throws(CloseReason) -> Int {
    var results = ResultCursor(frame)
    /// Results of bundles that nobody has been told.
    var page = ClientPage()
    defer { page.tell(tell) }
    while let result = results.next() {
      guard result.index < entries.count, !entries[result.index].isAnswered else { throw .malformed }
      let entry = entries[result.index]
      if entry.isPart, !frame.isLong {
        guard result.bodyKind != .record || (try? RecordView(checkingLayout: result.body)) != nil else {
          throw .malformed
        }
        page.add(entry.tag, result, in: frame)
      } else {
        guard let answer = ClientAnswer(result, isLong: frame.isLong) else { throw .malformed }
        page.tell(tell)
        tell(.answer(entry.tag, answer))
      }
      entries[result.index].isAnswered = true
      discount(entry)
    }
    guard !results.isMalformed else { throw .malformed }
    return frame.count
  }

  /// Forgets REQUESTs with an answer. Others may wait for minutes, such as the one for the next ring.
  private mutating func forgetAnswered() {
    if answeredRequests == requests.count {
      requests.removeAll(keepingCapacity: true)
    } else if answeredRequests >= max(64, requests.count / 2) {
      // Not at each reply, since the others move.
      requests.removeAll { $0.unanswered == 0 }
    } else {
      return
    }
    answeredRequests = 0
  }

  // MARK: - The end

  /// What became of the operations without an answer, in the order in which they were given. The connection is over.
  package mutating func end() -> [(tag: Tag, fate: Fate)] {
    isClosed = true
    var fates: [(tag: Tag, fate: Fate)] = []
    for request in requests {
      // A node executes nothing of a REQUEST that it didn't get to its end.
      let isLeftOut = request.end > taken || lastExecuted.map { request.id > $0 } ?? false
      for entry in request.entries where !entry.isAnswered {
        fates.append((entry.tag, isLeftOut ? .notExecuted : .unknown))
      }
    }
    for entry in batchEntries { fates.append((entry.tag, .notExecuted)) }
    requests = []
    batchEntries = []
    (pending, urgent) = (0, 0)
    return fates
  }
}

extension ClientAnswer {
  /// Copies a result; nil if its record is damaged.
  ///
  /// - Parameter isLong: whether its value is behind the frame, whose checksum doesn't cover it then.
  init?(_ result: ResultView, isLong: Bool) {
    self.init(status: result.status)
    let revision = result.revision
    self.revision = revision.offset == Offset(0) ? nil : revision
    (isStale, isCutOff) = (result.staleness != 0, result.staleness == 2)
    if result.bodyKind == .sentence, self.revision == nil { code = ClientErrorCode(rawValue: revision.epoch.rawValue) }
    guard result.bodyKind == .record else {
      let skipped = result.bodyKind == .mortalValue ? min(8, result.length) : 0
      bytes = [UInt8](result.body.dropFirst(skipped))
      return
    }
    guard let record = try? RecordView(checkingLayout: result.body), !isLong || record.isIntact else { return nil }
    bytes = [UInt8](record.value)
    time = record.time
    expiry = record.expiry
  }
}
