import KVClientCore
import Wire

// Requests for workers and checked writes, of a node in memory. Of each key only the first one is given out.
extension MemoryData {
  /// A request, or a write that is to be checked.
  struct Job {
    let number: UInt64
    let type: [UInt8]
    let operation: ClientOperation
    /// Whether a task waits for its result.
    var hasSender: Bool
    /// While a worker has it: by what that finishes it, and the revision of the value that it was shown.
    var ticket: UInt64?
    var shown: UInt64?
  }

  /// The type of writes that are to be checked.
  private static var checkType: [UInt8] { Array("write".utf8) }
  /// Bytes of the longest reply that real nodes remember, with the head of its record.
  private static var maximumReply: Int { 4096 }

  /// Keeps an operation for a worker. Returns its number; nil if it needs none.
  mutating func acceptJob(_ operation: ClientOperation) -> UInt64? {
    operation.bytes.withUnsafeBytes { bytes in
      let view = OperationView(bytes.baseAddress!)
      let name = Name(map: [UInt8](view.record.map), key: [UInt8](view.record.key))
      let isCheck = checkedMaps.contains(name.map) && (view.operation == .put || view.operation == .delete)
      guard !isStopped, isCheck || view.operation == .send else { return nil }
      jobCount += 1
      let type = isCheck ? Self.checkType : view.pointer.map { [UInt8]($0) } ?? []
      jobs[name, default: []].append(
        Job(number: jobCount, type: type, operation: operation, hasSender: operation.isAwaitedJob))
      wake()
      return jobCount
    }
  }

  /// The sender of a job waits no longer. If it has given up, the job isn't done any more.
  mutating func forgetSender(of number: UInt64, givesUp: Bool) {
    guard results.removeValue(forKey: number) == nil else { return }
    for (name, queue) in jobs {
      guard let place = queue.firstIndex(where: { $0.number == number }) else { continue }
      if givesUp { remove(name, at: place) } else { jobs[name]![place].hasSender = false }
      return
    }
  }

  private mutating func remove(_ name: Name, at place: Int) {
    if place == jobs[name]!.startIndex { jobs[name]!.removeFirst() } else { jobs[name]!.remove(at: place) }
    if jobs[name]!.isEmpty { jobs[name] = nil }
    wake()
  }

  /// The first job of a key, and its place.
  private static func first(_ queue: (key: Name, value: ArraySlice<Job>)) -> (Name, Job, Int) {
    (queue.key, queue.value.first!, queue.value.startIndex)
  }

  /// Gives a job to a worker; 404 if there is none.
  mutating func takeJob(_ map: [UInt8], type: [UInt8]) -> ClientAnswer {
    let ready = jobs.first { $0.key.map == map && $0.value.first!.type == type && $0.value.first!.ticket == nil }
    guard let (name, job, place) = ready.map(Self.first) else { return ClientAnswer(status: 404) }
    jobCount += 1
    jobs[name]![place].ticket = jobCount
    jobs[name]![place].shown = item(name)?.offset
    var page = JobPage()
    page.ticket = revision(name, jobCount)
    var bytes: [UInt8] = []
    job.operation.bytes.withUnsafeBytes {
      let view = OperationView($0.baseAddress!)
      page.removes = view.operation == .delete
      bytes = page.head
      RecordHead.append(key: view.record.key, value: view.record.value, RecordContentType(), to: &bytes)
    }
    item(name)?.value?.withUnsafeBytes { RecordHead.append(value: $0, RecordContentType(), to: &bytes) }
    return ClientAnswer(status: 200, bytes: bytes)
  }

  /// Takes what a worker made of its job, unless the key was changed since the worker was shown it.
  mutating func finishJob(_ view: OperationView) -> ClientAnswer {
    let ticket = view.minimum?.offset.rawValue
    guard let answer = JobAnswer(view.record.value),
      let (name, job, place) = jobs.first(where: { $0.value.first!.ticket == ticket }).map(Self.first)
    else { return refusal(409, "The job is no longer this worker's.") }
    let isCheck = job.type == Self.checkType && answer.status < 400
    if answer.status == 0 || (isCheck || answer.change != .none) && item(name)?.offset != job.shown {
      jobs[name]![place].ticket = nil
      wake()
      return refusal(409, "The job is given out again.")
    }
    let result =
      isCheck
      ? job.operation.bytes.withUnsafeBytes { execute(OperationView($0.baseAddress!), name) } : apply(answer, name)
    if job.hasSender { results[job.number] = result }
    remove(name, at: place)
    return ClientAnswer(status: 204)
  }

  /// Makes the change that a worker wants. Returns its reply.
  private mutating func apply(_ answer: JobAnswer, _ name: Name) -> ClientAnswer {
    guard answer.reply.length <= Self.maximumReply else { return refusal(413, "A worker's reply has at most 4 KiB.") }
    if let value = answer.value {
      let expiry = value.expiry > 0 ? MemoryData.now() + value.expiry : 0
      store([UInt8](value.value), name, type: value.contentTypeCode, expiry: expiry)
    } else if answer.change == .removal, item(name) != nil {
      store(nil, name)
    }
    return ClientAnswer(status: Int(answer.status), bytes: [UInt8](answer.reply.value))
  }
}

extension ClientOperation {
  /// Of an operation that needs a worker: whether its answer waits for that.
  var isAwaitedJob: Bool { bytes.withUnsafeBytes { OperationView($0.baseAddress!).range == nil } }
}
