import Engine
import KVClientCore
import Wire

/// A program that uses the client library: the library's whole core, with the world as its thread and its sockets.
/// Several tasks of the program have an operation each under way.
final class LibraryClient {
  /// A connection that the core has asked for.
  struct Link {
    let pipe: Int
    let generation: Int
    let host: Int
  }

  /// Tasks of a program.
  static let tasks = 3

  var core: ClientCore
  /// The hosts that it was told of.
  let given: [Int]
  /// Connections by the core's numbers.
  var links: [Int: Link] = [:]
  /// What each task waits for; nil while it rests.
  var calls = [LibraryCall?](repeating: nil, count: LibraryClient.tasks)
  /// Operations that it has begun: what their tags are made of.
  var serial: UInt64 = 0
  /// The number of the alarm by which the core is called again.
  var alarm = 0
  /// The newest revision of each key that it wrote, and in which cluster.
  var written: [Int: Revision] = [:]
  var writtenIn = ClusterID.none
  /// At the end: it has read something once more.
  var hasRead = false

  init(core: consuming ClientCore, given: [Int]) {
    self.core = core
    self.given = given
  }
}

// What `Driver` of the library does, in the same order.
extension World {
  /// Library clients stand behind clients and watchers.
  private var firstLibrary: Int { clients.count + watchers.count }

  /// Whether somebody connects to a node's port for frames: another node, or a library client.
  func speaksFrames(_ party: Int) -> Bool { party >= 0 || -1 - party >= firstLibrary && party != Session.httpParty }

  mutating func startLibraries() {
    guard options.cores > 0 else { return }
    for number in 0..<options.libraries {
      var given = hosts.indices.filter { _ in chance.permille(500) }
      if mixed != nil { given = Array(0..<options.hosts + 2) }
      if given.isEmpty { given = [chance.below(hosts.count)] }
      let id = chance.drawID()
      let core = ClientCore(
        addresses: given.map { "\(World.address($0))" }, sender: UniqueID(high: id.high, low: id.low),
        seed: chance.next())
      libraries.append(LibraryClient(core: core, given: given))
      #if DEBUG
        libraries[number].core.mutation = options.clientMutation
      #endif
      for task in 1...LibraryClient.tasks {
        let start = now + World.second + chance.below(World.second)
        queue.push(.client, at: start, host: firstLibrary + number, from: task)
      }
    }
  }

  /// An alarm rings: of the core, of a task that has rested, or of one that gives up what it waits for.
  mutating func wakeLibrary(_ number: Int, _ event: Event) {
    let library = libraries[number - firstLibrary]
    switch Int(event.from) {
    case 0: if library.alarm == Int(event.detail) { advance(library, number) }
    case 1...LibraryClient.tasks: begin(library, number, task: Int(event.from) - 1)
    default:
      guard let call = library.calls[-1 - Int(event.from)], Int32(truncatingIfNeeded: call.tag) == event.detail else {
        return
      }
      library.core.cancel(call.tag)
      advance(library, number)
    }
  }

  /// Has the core do what is due, and carries that out.
  ///
  /// - Parameter host: whose answer the core has just received, if any.
  mutating func advance(_ library: LibraryClient, _ number: Int, answeredBy host: Int? = nil) {
    let time = now / 1_000_000
    library.core.sampleSendQueues(now: time) { _ in 0 }
    var due = library.core.advance(now: time)
    while !library.core.effects.isEmpty {
      let effects = library.core.effects
      library.core.effects = []
      for effect in effects {
        switch effect {
        case .connect(let link, let address, _): connect(library, number, link, address)
        case .disconnect(let link): hangUp(library, link)
        case .finish(let tag, let result): finish(library, number, tag, result, answeredBy: host)
        case .finishAll: preconditionFailure("nobody asked for many keys at once")
        case .tell(let event): trace.add(now, "l\(number - firstLibrary)", "\(event)")
        }
      }
      due = library.core.advance(now: time)
    }
    for link in library.links.keys.sorted() { sendOutput(library, link) }
    library.alarm += 1
    guard due < .max else { return }
    queue.push(.client, at: max(due * 1_000_000, now + 100_000), host: number, detail: library.alarm)
  }

  // MARK: Connections

  private mutating func connect(_ library: LibraryClient, _ number: Int, _ link: Int, _ address: String) {
    let host = hosts.indices.first { "\(World.address($0))" == address }!
    var end = Pipe.End(party: -1 - number, incarnation: 0, core: link)
    end.isOpen = true
    let place = open(from: end, to: host)
    pipes[place]!.directions[0].scan.isClients = true
    library.links[link] = LibraryClient.Link(pipe: place, generation: pipeGeneration, host: host)
  }

  private mutating func hangUp(_ library: LibraryClient, _ link: Int) {
    guard let (place, generation) = library.links.removeValue(forKey: link).map({ ($0.pipe, $0.generation) }),
      let pipe = pipes[place], pipe.generation == generation
    else { return }
    pipe.ends[0].isOpen = false
    push(place, 0, chance.permille(500) ? .reset : .finish, [])
    retire(place)
  }

  /// Gives the kernel what it has room for, or less.
  private mutating func sendOutput(_ library: LibraryClient, _ link: Int) {
    let (place, host) = (library.links[link]!.pipe, library.links[link]!.host)
    library.core.send(link) { bytes in
      var count = min(bytes.count, Pipe.buffer - pipes[place]!.directions[0].bytes)
      guard count > 0 else { return 0 }
      if count > 1, chance.permille(100) { count = 1 + chance.below(count - 1) }
      let sent = [UInt8](bytes[..<count])
      pipes[place]!.directions[0].scan.take(sent) { checker.asked($0, host) }
      push(place, 0, .bytes, sent)
      return count
    }
    if library.core.hasOutput(link) { pipes[place]?.directions[0].owesSent = true }
  }

  /// The kernel has room again.
  mutating func hasRoom(_ party: Int) {
    queue.push(.client, at: now, host: -1 - party, detail: libraries[-1 - party - firstLibrary].alarm)
  }

  mutating func arriveAtLibrary(_ place: Int, _ d: Int, _ pipe: Pipe, _ number: Int) {
    let library = libraries[number - firstLibrary]
    let segment = pipe.directions[d].removeFirst()
    let link = pipe.ends[0].core
    guard let known = library.links[link], known.generation == pipe.generation else { return }
    switch segment.kind {
    case .synchronize: break
    case .accept: library.core.connected(link)
    case .bytes:
      corrupted(segment.bytes).withUnsafeBytes { library.core.receive(link, $0, now: now / 1_000_000) }
    case .finish, .reset:
      hangUp(library, link)
      library.core.ended(link, "\(segment.kind)", now: now / 1_000_000)
    }
    // What a process said before its end may arrive when the host has another one.
    let isSame = pipe.ends[1].incarnation == hosts[known.host].incarnation
    advance(library, number, answeredBy: isSame ? known.host : nil)
  }

  /// What comes of a piece of a stream: now and then it is changed on the way.
  private mutating func corrupted(_ bytes: [UInt8]) -> [UInt8] {
    guard !isHealing, options.streamCorruption > 0, chance.permille(options.streamCorruption) else { return bytes }
    report.faults.corruptedStreams += 1
    var changed = bytes
    changed[chance.below(changed.count)] ^= UInt8(1 << chance.below(8))
    return changed
  }

  // MARK: The end

  /// What library clients are still to do when nothing changes any more: each reads something once more, if a host that
  /// it was told of is there.
  func missingLibrary() -> String? {
    let busy = libraries.firstIndex { library in
      library.calls.contains { $0 != nil } || !library.hasRead && library.given.contains { core.contains($0) }
    }
    return busy.map { "l\($0) is still to read something" }
  }
}
