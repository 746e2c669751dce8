import Basics
import Wire

/// A kind of job: requests of one type, for the keys of one map.
package struct JobTopic: Hashable {
  /// The map's name without a mark; empty for "default".
  package let map: [UInt8]
  package let type: [UInt8]

  /// The type whose workers get the requests of all types that have no workers.
  private static let anyType: [UInt8] = Array("kvd.any".utf8)

  var fallback: JobTopic { JobTopic(map: map, type: Self.anyType) }

  /// Appends the record that a worker gets for a request. For the fallback, the body follows a line with its type.
  func append(_ request: OperationView, to page: inout [UInt8]) {
    let sent: RecordView = request.record
    type.withUnsafeBytes { name in
      guard type == Self.anyType, let sentType: UnsafeRawBufferPointer = request.pointer else {
        return RecordHead.append(name: name, key: sent.key, value: sent.value, sent.contentType, to: &page)
      }
      ([UInt8](sentType) + [UInt8(ascii: "\n")] + sent.value).withUnsafeBytes {
        RecordHead.append(name: name, key: sent.key, value: $0, RecordContentType(), to: &page)
      }
    }
  }
}

/// Requests for this core's keys that workers are to serve, and which workers ask for some.
///
/// The jobs of a key are done one after the other, in the order in which they came. Each time a job is given to a
/// worker it gets another ticket, so that of two workers that had it only the last one can finish it. Nothing here is
/// replicated: see the article on handlers.
struct JobTable: ~Copyable {
  /// A request that was accepted and isn't done yet.
  struct Job {
    let topic: JobTopic
    let partition: PartitionID
    /// The operation as in a REQUEST.
    let operation: [UInt8]
    /// Who waits for the reply; `.none` for nobody.
    let sender: WaitToken
    /// Another node sent it on for the sender, and does so again where it goes elsewhere.
    let isRelayed: Bool
    /// Monotonic milliseconds after which nobody wants it any more.
    var deadline: UInt64
    /// Of the worker that has it: its ticket, and until when it has time. 0 while no worker has the job.
    fileprivate(set) var ticket: UInt64 = 0
    fileprivate(set) var workerDeadline: UInt64 = 0
    /// What the worker was shown of the key: its revision, nil if it had no value.
    fileprivate(set) var revision: Revision?
    /// The name of its queue.
    fileprivate(set) var queue: [UInt8] = []
  }

  /// Who asks for jobs of a topic.
  private struct Demand {
    /// When its workers are forgotten unless one asks again (monotonic milliseconds).
    var until: UInt64
    /// Nodes' questions that wait until there is a job.
    var questions: [WaitToken] = []
  }

  private var jobs: [UInt64: Job] = [:]
  /// By key: its jobs in their order. It is the first one's turn.
  private var queues: [[UInt8]: [UInt64]] = [:]
  /// By topic: the jobs whose turn it is and that no worker has.
  private var ready: [JobTopic: [UInt64]] = [:]
  /// The jobs that workers have, by ticket.
  private var tickets: [UInt64: UInt64] = [:]
  private var demands: [JobTopic: Demand] = [:]
  private var lastNumber: UInt64 = 0
  private var lastTicket: UInt64 = 0
  /// Bytes of all jobs.
  private(set) var bytes = 0
  /// Topics that have a job for whoever waits for one.
  private var woken: Set<JobTopic> = []
  /// When the next look for those whose time is over is due (monotonic milliseconds).
  private var nextLook = UInt64.max

  /// Milliseconds between two looks at all jobs: there may be thousands, each with a deadline of its own.
  private static var lookInterval: UInt64 { 10 }

  var count: Int { jobs.count }
  /// Whether there is anything to look after.
  var isEmpty: Bool { jobs.isEmpty && demands.isEmpty }
  var hasWoken: Bool { !woken.isEmpty && !isEmpty }
  /// When a turn is wanted for what is over by then (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 { isEmpty || nextLook == .max ? .max : nextLook * 1_000_000 }
  /// All jobs, in the order in which they came.
  var all: [UInt64] { jobs.keys.sorted() }

  subscript(number: UInt64) -> Job? { jobs[number] }

  // MARK: Jobs

  /// Takes a job, the last one of its key.
  mutating func add(_ job: Job, key: KeyRef) {
    var job = job
    let map = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
    job.queue = [UInt8(key.mapCount)] + map + UnsafeRawBufferPointer(start: key.key, count: key.keyCount)
    lastNumber += 1
    jobs[lastNumber] = job
    bytes += job.operation.count
    queues[job.queue, default: []].append(lastNumber)
    if queues[job.queue]!.count == 1 { offer(lastNumber) }
    look(at: job.deadline)
  }

  /// It is a job's turn, and no worker has it.
  private mutating func offer(_ number: UInt64, isAgain: Bool = false) {
    let topic = jobs[number]!.topic
    // One that a worker had is older than the others.
    ready[topic, default: []].insert(number, at: isAgain ? 0 : ready[topic]?.count ?? 0)
    woken.insert(topic)
  }

  /// The job of a topic that is to be done next.
  func first(_ topic: JobTopic) -> UInt64? { ready[topic]?.first }

  /// How many jobs of a topic a worker could have now.
  func readyCount(_ topic: JobTopic) -> Int { ready[topic]?.count ?? 0 }

  /// Gives a job that is ready to a worker; the ticket by which it is finished.
  ///
  /// - Parameters:
  ///   - seed: where tickets begin, by chance: a node that has started again must not give the same ones.
  ///   - revision: that of the value that the worker is shown.
  mutating func give(_ number: UInt64, revision: Revision?, until deadline: UInt64, seed: UInt64) -> UInt64 {
    if lastTicket == 0 { lastTicket = seed % (1 << 40) }
    lastTicket += 1
    let topic = jobs[number]!.topic
    JobTable.remove(number, from: &ready, topic)
    jobs[number]!.ticket = lastTicket
    jobs[number]!.workerDeadline = deadline
    jobs[number]!.revision = revision
    tickets[lastTicket] = number
    look(at: deadline)
    return lastTicket
  }

  /// The job that the worker with this ticket has; nil if it has it no more.
  func find(ticket: UInt64) -> UInt64? { tickets[ticket] }

  /// Takes a job from its worker, so that another one gets it.
  mutating func takeBack(_ number: UInt64) {
    tickets[jobs[number]!.ticket] = nil
    jobs[number]!.ticket = 0
    offer(number, isAgain: true)
  }

  /// A job is done, or nobody wants it any more: it is the next one's turn.
  mutating func remove(_ number: UInt64) {
    guard let job = jobs.removeValue(forKey: number) else { return }
    bytes -= job.operation.count
    if job.ticket != 0 { tickets[job.ticket] = nil } else { JobTable.remove(number, from: &ready, job.topic) }
    let wasFirst = queues[job.queue]!.first == number
    JobTable.remove(number, from: &queues, job.queue)
    if wasFirst, let next = queues[job.queue]?.first { offer(next) }
  }

  private static func remove<Name>(_ number: UInt64, from lists: inout [Name: [UInt64]], _ name: Name) {
    guard let place = lists[name]?.firstIndex(of: number) else { return }
    lists[name]!.remove(at: place)
    if lists[name]!.isEmpty { lists[name] = nil }
  }

  // MARK: Workers

  /// A node has a worker for this topic, at least until then.
  mutating func note(_ topic: JobTopic, until end: UInt64) {
    demands[topic, default: Demand(until: end)].until = max(end, demands[topic]?.until ?? 0)
    look(at: end)
  }

  /// Keeps a question until there is a job.
  mutating func wait(_ topic: JobTopic, _ question: WaitToken) { demands[topic]!.questions.append(question) }

  /// Whether anybody asks for jobs of a topic.
  func hasWorkers(_ topic: JobTopic) -> Bool { demands[topic] != nil }

  /// How many topics have workers.
  var topicCount: Int { demands.count }

  /// The questions that can be answered by now, with their topics.
  mutating func takeWoken() -> [(topic: JobTopic, questions: [WaitToken])] {
    defer { woken = [] }
    return woken.filter { ready[$0] != nil }.compactMap { topic in
      guard let questions = demands[topic]?.questions, !questions.isEmpty else { return nil }
      demands[topic]!.questions = []
      return (topic, questions)
    }
  }

  // MARK: Time

  /// Moves the deadlines of jobs forward to those that their senders now have.
  mutating func shorten(senders deadlines: [WaitToken: UInt64]) {
    for (number, job) in jobs {
      guard let deadline = deadlines[job.sender], deadline < job.deadline else { continue }
      jobs[number]!.deadline = deadline
      look(at: deadline)
    }
  }

  private mutating func look(at time: UInt64) { nextLook = min(nextLook, time) }

  /// Jobs that nobody wants any more, and those whose workers took too long; forgets workers that no longer ask.
  mutating func takeLate(now: UInt64) -> (unwanted: [UInt64], stuck: [UInt64]) {
    guard now >= nextLook else { return ([], []) }
    demands = demands.filter { $0.value.until > now }
    var next = demands.values.reduce(UInt64.max) { min($0, $1.until) }
    var (unwanted, stuck): ([UInt64], [UInt64]) = ([], [])
    for (number, job) in jobs {
      if job.deadline <= now {
        unwanted.append(number)
        continue
      }
      next = min(next, job.deadline)
      guard job.ticket != 0 else { continue }
      if job.workerDeadline <= now { stuck.append(number) } else { next = min(next, job.workerDeadline) }
    }
    nextLook = max(next, now + JobTable.lookInterval)
    return (unwanted.sorted(), stuck.sorted())
  }

  /// What is wrong with it; nil if nothing is.
  func checkInvariants() -> String? {
    if jobs.values.reduce(0, { $0 + $1.operation.count }) != bytes { return "the bytes of jobs are miscounted" }
    if queues.values.reduce(0, { $0 + $1.count }) != jobs.count { return "a job isn't in one queue" }
    for (number, job) in jobs {
      let isFirst = queues[job.queue]?.first == number
      let isReady = ready[job.topic]?.contains(number) == true
      if job.ticket != 0 {
        if !isFirst || isReady { return "a worker has job \(number) out of its turn" }
        if tickets[job.ticket] != number { return "the ticket of job \(number) is lost" }
      } else if isFirst != isReady {
        return "job \(number) is \(isReady ? "" : "not ") ready out of its turn"
      }
    }
    return tickets.count == jobs.values.count { $0.ticket != 0 } ? nil : "a ticket is of no job"
  }
}

extension JobTopic {
  /// Milliseconds after which a source that had no jobs is polled again.
  package static var pollInterval: UInt64 { 100 }
}
