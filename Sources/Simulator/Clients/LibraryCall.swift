import Basics
import ControlPlane
import KVClientCore
import Topology
import Wire

/// An operation that a task of a library client waits for.
struct LibraryCall {
  /// Its place in the workload's keys.
  let key: Int
  var kind = History.Operation.Kind.get
  var condition: History.Operation.Condition?
  /// How new a read must be, and how many must hold a write.
  var level = ReadLevel.local
  var concern = WriteConcern.majority
  /// Whether it has an idempotency key, as all writes of the library do: then the core may repeat it.
  var isRepeatable = true
  /// When it was asked for, by what tag, and by when there is a result.
  var time: UInt64 = 0
  var tag: ClientConnection.Tag = 0
  var deadline: UInt64 = 0
  /// The newest revision of the key that the client had written then.
  var known: Revision?

  /// Whether the answer promises less than a linearizable store.
  var isWeak: Bool { kind == .get ? level != .linearizable : concern == .one }

  /// The operation as the library makes it.
  func operation(_ name: String) -> ClientOperation {
    var terms = ClientTerms()
    var (operation, value) = (FrameOperation.get, [UInt8]())
    switch kind {
    case .get: break
    case .put(let text): (operation, value) = (.put, Workload.body(text))
    case .delete: operation = .delete
    case .increment(let number):
      (operation, value) = (.increment, withUnsafeBytes(of: number.littleEndian) { [UInt8]($0) })
    case .append(let text): (operation, value) = (.append, Array(text.utf8))
    }
    if kind == .get {
      if level != .local { terms.concern = FrameConcern(read: level) }
    } else {
      if concern != .majority { terms.concern = FrameConcern(write: concern) }
      if isRepeatable { terms.once = .session }
    }
    switch condition {
    case .exists: terms.revision = FrameRevision.present
    case .absent: terms.revision = FrameRevision.absent
    case .matches(let tag): terms.revision = Revision(tag: tag)
    case .differs, nil: break
    }
    return try! ClientOperation(operation, map: [], key: Array(name.utf8), value: value, terms: terms)
  }
}

extension Workload {
  /// What a task asks for next: an operation on a key that others use, too.
  mutating func drawCall(_ chance: inout Chance, strictReads: Bool) -> LibraryCall {
    let places = keys.indices.filter { [.register, .counter, .journal, .loose].contains(keys[$0].kind) }
    var call = LibraryCall(key: places[chance.below(places.count)])
    serial += 1
    if chance.permille(500) {
      call.level = [.local, .local, .local, .committed, .linearizable, .linearizable][chance.below(6)]
      if !strictReads, call.level == .linearizable { call.level = .committed }
      return call
    }
    switch keys[call.key].kind {
    case .counter: call.kind = .increment(Int64(1 + chance.below(5)))
    case .journal: call.kind = .append("\(serial),")
    case .loose: (call.kind, call.concern) = (.put(value(&chance)), .one)
    default:
      call.kind = chance.permille(150) ? .delete : .put(value(&chance))
      switch chance.below(10) {
      case 0: call.condition = .absent
      case 1: call.condition = .exists
      case 2, 3: call.condition = keys[call.key].tags.randomElement(using: &chance).map { .matches($0) }
      default: break
      }
    }
    // What has no key is followed by its value, which isn't in the frame if it is long.
    if case .put(let value) = call.kind, value.contains("~") { return call }
    call.isRepeatable = chance.permille(950)
    return call
  }
}

// What tasks do.
extension World {
  mutating func begin(_ library: LibraryClient, _ number: Int, task: Int) {
    var call = workload.drawCall(&chance, strictReads: options.strictReads)
    if workload.isOver {
      // One task sees to it that the client can still read.
      guard task == 0, !library.hasRead else { return }
      call = LibraryCall(key: call.key, level: .linearizable)
    }
    library.serial += 1
    call.tag = library.serial * UInt64(LibraryClient.tasks) + UInt64(task)
    call.time = now
    let patience = [200, 2000, 10_000, 10_000][chance.below(4)] + chance.below(500 as UInt64)
    call.deadline = now / 1_000_000 + patience
    if call.kind == .get { call.known = library.written[call.key] }
    library.calls[task] = call
    let operation = call.operation(workload.keys[call.key].name)
    library.core.submit(operation, call.tag, deadline: call.deadline, now: now / 1_000_000)
    if chance.permille(5) {
      let time = now + chance.below(200_000_000)
      queue.push(.client, at: time, host: number, from: -1 - task, detail: Int(truncatingIfNeeded: call.tag))
    }
    advance(library, number)
  }

  /// A task has its result.
  mutating func finish(
    _ library: LibraryClient, _ number: Int, _ tag: ClientConnection.Tag, _ result: Result<ClientAnswer, ClientFailure>,
    answeredBy host: Int?
  ) {
    let task = Int(tag % UInt64(LibraryClient.tasks))
    guard let call = library.calls[task], call.tag == tag else {
      return checker.violate(.answersMakeSense, "a second result of an operation: \(result)", now)
    }
    library.calls[task] = nil
    // The search for an order of all operations takes long where many are under way.
    let rest = chance.below(20 * options.think * 1_000_000 + 1)
    queue.push(.client, at: now + rest, host: number, from: task + 1)
    // The timeout restarts while a long value is in transit, which takes less than a second here.
    let extra = options.longValues > 0 ? call.deadline - call.time / 1_000_000 + 1000 : 0
    if now / 1_000_000 > call.deadline + extra + 1 {
      checker.violate(.answersMakeSense, "a result after its deadline", now)
    }
    let outcome = outcome(call, result, answeredBy: host)
    if case .success = result, workload.isOver { library.hasRead = true }
    if let host { check(call, outcome, host, number) }
    if case .done(_, let tag?) = outcome {
      workload.saw(tag, of: call.key)
      if call.kind != .get, !call.isWeak, let host { remember(library, call, tag, host) }
    }
    let operation = History.Operation(
      client: number, key: workload.keys[call.key].name, kind: call.kind, condition: call.condition, outcome: outcome,
      call: call.time, end: outcome == .unknown ? .max : now, isWeak: call.isWeak,
      attempt: call.isRepeatable && call.kind != .get ? "\(number)-\(call.tag)" : nil)
    history.operations.append(operation)
    let place = host.map { "n\($0) " } ?? ""
    trace.add(
      now, "l\(number - clients.count - watchers.count)",
      "\(place)\(operation.key) \(call.level): \(History.words(operation))")
  }

  /// What the library tells its caller, taken at its word.
  private mutating func outcome(
    _ call: LibraryCall, _ result: Result<ClientAnswer, ClientFailure>, answeredBy host: Int?
  ) -> History.Operation.Outcome {
    let answer: ClientAnswer
    switch result {
    case .success(let success): answer = success
    case .failure(.unknown), .failure(.cancelled): return call.kind == .get ? .refused : .unknown
    case .failure(.unavailable), .failure(.refused): return .refused
    }
    report.answers[answer.status, default: 0] += 1
    // One that never took a write has nothing to say of what is in another cluster.
    let isWritten = host.map { hosts[$0].control?.topology?.isWritten == true } ?? false
    guard call.kind != .get || isWritten || mixed != nil else { return .refused }
    switch answer.status {
    case 200..<300: break
    case 404: return .absent
    case 412: return .conditionFailed
    default:
      if answer.status < 500 { checker.violate(.answersMakeSense, "\(answer.status) \(answer.sentence)", now) }
      return .refused
    }
    var value: String?
    switch call.kind {
    case .get, .increment:
      value = Workload.value(answer.bytes)
      if value == nil { checker.violate(.answersMakeSense, "a value that nobody wrote", now) }
    default: break
    }
    let revision = answer.revision.map { "\"\($0.partition.rawValue)-\($0.epoch.rawValue)-\($0.offset.rawValue)\"" }
    return .done(value: value, tag: call.kind == .delete ? nil : revision)
  }

  // MARK: Own writes

  /// Notes a write that no failover takes back.
  private mutating func remember(_ library: LibraryClient, _ call: LibraryCall, _ tag: String, _ host: Int) {
    acknowledged(tag, host)
    guard let cluster = hosts[host].control?.cluster, let revision = Revision(tag: tag) else { return }
    if library.writtenIn != cluster { (library.written, library.writtenIn) = ([:], cluster) }
    let known = library.written[call.key]
    guard known.map({ ($0.epoch, $0.offset) < (revision.epoch, revision.offset) }) ?? true else { return }
    library.written[call.key] = revision
  }

  /// A read shows nothing older than what its client wrote before.
  private mutating func check(
    _ call: LibraryCall, _ outcome: History.Operation.Outcome, _ host: Int, _ number: Int
  ) {
    let key = workload.keys[call.key]
    guard call.kind == .get, let known = call.known, promisesData,
      let cluster = hosts[host].control?.cluster,
      known.epoch.rawValue >= declaredLoss(of: key.partition, cluster)?.first ?? 0
    else { return }
    let start = "client \(number) wrote \(known) of \(key.name), and then read"
    // Others may have removed a register.
    if outcome == .absent, key.kind != .register { checker.violate(.ownWrites, "\(start) nothing", now) }
    guard case .done(_, let tag?) = outcome, let read = Revision(tag: tag) else { return }
    if (read.epoch, read.offset) < (known.epoch, known.offset) {
      checker.violate(.ownWrites, "\(start) \(read)", now)
    }
  }
}
