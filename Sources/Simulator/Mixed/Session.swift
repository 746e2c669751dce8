import KVClientCore
import Wire

/// A connection that pipelines a fixed list of requests to one node, in HTTP or in frames, and never retries.
final class Session {
  struct Response {
    var status: Int
    var body: [UInt8] = []
    /// Its ETag, with the quotes.
    var tag: String = ""
  }

  /// Takes the responses in the order of the requests, up to the first one that is missing.
  typealias Completion = (inout World, [Response]) -> Void

  /// The values of `Pipe.End.party` for sessions.
  static let httpParty: Int = -1_000_000
  static let framesParty: Int = -1_000_001

  fileprivate let completion: Completion
  fileprivate var pipe: Int = -1
  fileprivate var deadline: UInt64 = 0
  /// The process that it is meant for.
  fileprivate var incarnation: Int = 0
  fileprivate private(set) var responses: [Response?]
  fileprivate private(set) var frames: ClientConnection?
  private var operations: [ClientOperation] = []
  private var output: [UInt8] = []
  private var stream: ResponseStream = ResponseStream(keepsFields: true)
  private var current: Response = Response(status: 0)
  private var received: Int = 0

  init(_ requests: [[UInt8]], completion: @escaping Completion) {
    (responses, output, self.completion) = (
      requests.map { _ in nil }, requests.reduce(into: []) { $0 += $1 }, completion
    )
  }

  init(_ operations: [ClientOperation], sender: UniqueID, completion: @escaping Completion) {
    (responses, self.operations, self.completion) = (operations.map { _ in nil }, operations, completion)
    frames = ClientConnection(sender: sender)
  }

  static func request(_ method: String, _ target: String, _ body: String? = nil, field: String? = nil) -> [UInt8] {
    var request: HTTPRequest = HTTPRequest(method, target, host: "kvd")
    if let field { request.fields = [field] }
    return request.bytes(body: body.map { Array($0.utf8) })
  }

  fileprivate var isComplete: Bool { received == responses.count }

  fileprivate func takeOutput() -> [UInt8] {
    if frames?.isOpen == true {
      for (tag, operation) in exchange(&operations, with: []).enumerated() { frames!.add(operation, UInt64(tag)) }
    }
    frames?.send { bytes in
      output += bytes
      return bytes.count
    }
    return exchange(&output, with: [])
  }

  fileprivate func receive(_ bytes: UnsafeBufferPointer<UInt8>) throws {
    guard frames == nil else {
      frames!.receive(UnsafeRawBufferPointer(bytes)) { event in
        guard case .answer(let tag, let result) = event else { return }
        (responses[Int(tag)], received) = (Response(status: result.status, body: result.bytes), received + 1)
      }
      return
    }
    var offset: Int = 0
    while !isComplete, let part = try stream.next(bytes, &offset) {
      switch part {
      case .head: current = Response(status: stream.status, tag: stream.fields["etag"] ?? "")
      case .body(let range): current.body += UnsafeBufferPointer(rebasing: bytes[range])
      case .end: (responses[received], received) = (current, received + 1)
      }
    }
  }
}

extension World {
  /// Whether a party is an HTTP client, a watcher or a library client of the workload.
  func isOrdinaryClient(_ party: Int) -> Bool { party < 0 && party > Session.httpParty }

  mutating func openSession(_ host: Int, _ requests: [[UInt8]], completion: @escaping Session.Completion) {
    open(Session(requests, completion: completion), to: host)
  }

  mutating func open(_ session: Session, to host: Int) {
    var end: Pipe.End = Pipe.End(party: session.frames == nil ? Session.httpParty : Session.framesParty, incarnation: 0)
    end.isOpen = true
    (session.deadline, session.incarnation) = (now + 8 * World.second, hosts[host].incarnation)
    session.pipe = open(from: end, to: host)
    sessions[pipeGeneration] = session
  }

  /// Sends one request, and runs the simulation until it has a response or has failed.
  mutating func fetch(_ host: Int, _ request: [UInt8]) -> Session.Response? {
    var result: [Session.Response]?
    openSession(host, [request]) { _, responses in result = responses }
    while isRunning, result == nil { advance(1) }
    return result?.first
  }

  mutating func arriveAtSession(_ pipe: Pipe, _ direction: Int) {
    let segment: Pipe.Segment = pipe.directions[direction].removeFirst()
    guard let session: Session = sessions[pipe.generation] else { return }
    do { try segment.bytes.withUnsafeBufferPointer { if !$0.isEmpty { try session.receive($0) } } } catch {
      checker.violate(.answersMakeSense, "a malformed response: \(error)", now)
    }
    let hasEnded: Bool = segment.kind == .finish || segment.kind == .reset
    if hasEnded || session.isComplete || pipe.ends[1].incarnation != session.incarnation {
      return closeSession(pipe.generation)
    }
    let output: [UInt8] = session.takeOutput()
    guard !output.isEmpty else { return }
    // The second segment may arrive in a later turn, and meet another topology.
    let cut: Int = session.responses.count > 1 ? chance.below(output.count) : 0
    for part in [output[..<cut], output[cut...]] where !part.isEmpty { push(session.pipe, 0, .bytes, Array(part)) }
  }

  mutating func expireSessions() {
    for generation in sessions.filter({ $0.value.deadline <= now }).keys.sorted() { closeSession(generation) }
  }

  private mutating func closeSession(_ generation: Int) {
    let session: Session = sessions.removeValue(forKey: generation)!
    pipes[session.pipe]!.ends[0].isOpen = false
    push(session.pipe, 0, .reset, [])
    retire(session.pipe)
    session.completion(&self, session.responses.prefix { $0 != nil }.map { $0! })
  }
}
