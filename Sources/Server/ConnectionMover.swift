import Basics
import Engine
import Reactor

/// Moves a core's busy HTTP connections to where the `ConnectionPlan` wants them, and admits those of other cores.
///
/// A connection is only considered when it has sent a response, so idle and short-lived ones cost nothing.
struct ConnectionMover: ~Copyable {
  private struct Entry {
    var socket: SocketID = .none
    /// The version of the plan under which it is in the right place.
    var version: UInt32 = 0
    var sendsUntilCheck: UInt16 = ConnectionMover.sendsPerCheck
    var failedMoves: UInt8 = 0
    /// Evening out how the kernel has spread the connections only pays for those that last.
    var checksUntilRebalancing: UInt8 = 64
    /// It is being moved, or never will be.
    var isExempt: Bool = false
    var ticket: UInt32?
  }

  private struct Departure {
    let socket: SocketID
    /// When the move is abandoned (monotonic nanoseconds).
    let deadline: UInt64
  }

  private let shared: SharedState
  private let index: Int
  /// False if all cores are alike.
  let isEnabled: Bool
  /// Whether connections move after every response. For tests.
  private let isRestless: Bool
  private var plan: ConnectionPlan
  private var version: UInt32 = 1
  /// By socket index.
  private var entries: [Entry] = []
  private var departures: [Departure] = []
  /// When the next turn is needed (monotonic nanoseconds).
  private(set) var deadline: UInt64 = .max

  /// Sends after which a connection counts as busy. Each failed move makes it wait eight times as many.
  private static var sendsPerCheck: UInt16 { 16 }
  /// Nanoseconds for which pipelined requests may wait for the responses before them.
  private static var drainTimeout: UInt64 { 50_000_000 }

  init(_ shared: SharedState, index: Int) {
    (self.shared, self.index) = (shared, index)
    let layout: CoreLayout = shared.settings.layout
    isRestless = shared.settings.threads == .stress && layout.cores > 1
    isEnabled = layout.cores > layout.shards || isRestless
    plan = shared.connectionPlan
  }

  // MARK: Leaving

  /// Call before the events of a turn.
  mutating func beginTurn() {
    let current: ConnectionPlan = shared.connectionPlan
    if current != plan || isRestless { (plan, version) = (current, version &+ 1) }
  }

  /// Call when the engine has heard that a send is complete.
  @inline(__always)
  mutating func noteSent(_ socket: SocketID, _ core: inout Core) {
    if socket.index < entries.count, entries[socket.index].version == version, entries[socket.index].socket == socket {
      return
    }
    consider(socket, &core)
  }

  @inline(never)
  private mutating func consider(_ socket: SocketID, _ core: inout Core) {
    var entry: Entry = self[socket]
    defer { self[socket] = entry }
    guard !entry.isExempt else { return }
    guard entry.sendsUntilCheck == 0 || isRestless && entry.failedMoves == 0 else {
      entry.sendsUntilCheck -= 1
      return
    }
    guard core.connections.migrationState(ConnectionID(socket), core.shard) != .impossible else {
      entry.sendsUntilCheck = Self.sendsPerCheck
      return
    }
    let ticket: UInt32 = entry.ticket ?? shared.transfers.takeTicket()
    entry.ticket = ticket
    let target: Int = destination(ticket)
    guard target != index else {
      entry.version = version
      return
    }
    let isRebalancing: Bool = plan.threads == shared.settings.cores && min(index, target) >= plan.shards && !isRestless
    guard !isRebalancing || entry.checksUntilRebalancing == 0 else {
      (entry.checksUntilRebalancing, entry.sendsUntilCheck) = (entry.checksUntilRebalancing - 1, Self.sendsPerCheck)
      return
    }
    guard core.connections.suspend(ConnectionID(socket), &core.shard) else { return }
    entry.isExempt = true
    departures.append(Departure(socket: socket, deadline: core.monotonic + Self.drainTimeout))
  }

  /// Keeps a connection on this core.
  mutating func pin(_ socket: SocketID) { self[socket] = Entry(socket: socket, isExempt: true) }

  private func destination(_ ticket: UInt32) -> Int {
    isRestless ? (index + .random(in: 1..<shared.settings.cores)) % shared.settings.cores : plan.core(for: ticket)
  }

  private subscript(socket: SocketID) -> Entry {
    get {
      socket.index < entries.count && entries[socket.index].socket == socket
        ? entries[socket.index] : Entry(socket: socket)
    }
    set {
      while entries.count <= socket.index { entries.append(Entry()) }
      entries[socket.index] = newValue
    }
  }

  /// Whether `endTurn` has anything to do.
  @inline(__always) func isBusy(_ core: borrowing Core) -> Bool {
    !departures.isEmpty || !core.connections.recalled.isEmpty
  }

  /// Hands over the connections that are ready. Call when the effects of the turn have been carried out.
  @inline(never)
  mutating func endTurn(_ loop: inout Loop, _ core: inout Core, _ tls: inout TLSTransport) {
    deadline = .max
    takeRecalled(&core)
    for departure in exchange(&departures, with: []) {
      let socket: SocketID = departure.socket
      let state: Connections.MigrationState = core.connections.migrationState(ConnectionID(socket), core.shard)
      let isReady: Bool = state == .ready && tls.isIdle(socket)
      if isReady, loop.canDetach(socket) {
        handOver(socket, &loop, &core, &tls)
      } else if state == .impossible || core.monotonic >= departure.deadline {
        abandon(socket, &core)
      } else {
        departures.append(departure)
        // No event says that a receive has been cancelled.
        deadline = min(deadline, isReady ? 0 : departure.deadline)
      }
    }
  }

  private mutating func takeRecalled(_ core: inout Core) {
    for id in exchange(&core.connections.recalled, with: []) {
      self[SocketID(id)].isExempt = true
      departures.append(Departure(socket: SocketID(id), deadline: core.monotonic + Self.drainTimeout))
    }
  }

  private mutating func handOver(_ socket: SocketID, _ loop: inout Loop, _ core: inout Core, _ tls: inout TLSTransport)
  {
    let ticket: UInt32 = self[socket].ticket!
    let parcel = ConnectionExchange.Parcel(
      descriptor: loop.detach(socket), ticket: ticket, connection: core.connections.detach(ConnectionID(socket)),
      tls: tls.detach(socket))
    let others: Int = shared.settings.cores - plan.shards
    let target: Int = parcel.connection.isRecalled ? plan.shards + Int(ticket) % others : destination(ticket)
    if shared.transfers.send(parcel, to: target) { return shared.wakers[target].wake() }
    // The node is stopping, but this core has yet to notice.
    _ = shared.transfers.send(parcel, to: index)
    shared.wakers[index].wake()
  }

  private mutating func abandon(_ socket: SocketID, _ core: inout Core) {
    core.connections.resume(ConnectionID(socket))
    guard entries[socket.index].socket == socket else { return }
    // A pipeline that always has a long poll pending never drains.
    let failures: UInt8 = min(self[socket].failedMoves + 1, 3)
    (self[socket].isExempt, self[socket].failedMoves) = (false, failures)
    self[socket].sendsUntilCheck = Self.sendsPerCheck << (3 * failures)
  }

  // MARK: Arriving

  /// Admits the connections that other cores have sent. Call during a turn.
  @inline(never)
  mutating func admit(isLast: Bool = false, _ loop: inout Loop, _ core: inout Core, _ tls: inout TLSTransport) {
    for parcel in shared.transfers.take(for: index, isLast: isLast) {
      guard let socket = loop.adopt(parcel.descriptor) else {
        shared.connections.subtract(1, ordering: .relaxed)
        if let connection = parcel.tls { tls.count(connection, in: nil) }
        continue
      }
      self[socket] = Entry(socket: socket, sendsUntilCheck: 0, checksUntilRebalancing: 0, ticket: parcel.ticket)
      core.connections.attach(parcel.connection, as: ConnectionID(socket), core.shard)
      if let connection = parcel.tls { tls.attach(connection, as: socket, &loop, &core) }
    }
  }

  /// Ends all moves. Call before the engine begins its shutdown.
  mutating func stop(_ loop: inout Loop, _ core: inout Core, _ tls: inout TLSTransport) {
    takeRecalled(&core)
    for departure in exchange(&departures, with: []) { abandon(departure.socket, &core) }
    deadline = .max
    admit(isLast: true, &loop, &core, &tls)
  }
}
