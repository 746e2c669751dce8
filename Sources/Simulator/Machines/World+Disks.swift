import Basics
import ControlPlane
import Engine
import Journal
import Node
import ServerWire
import Topology
import Wire

/// One request over an internal connection to core 0 of a process.
final class Exchange {
  let id: ConnectionID
  /// What the core has sent and nobody has read yet.
  var bytes: [UInt8] = []
  var hasEnded = false
  /// The core's send completes when the bytes are read.
  var owesSent = false

  init(_ id: ConnectionID) { self.id = id }
}

/// What the server's disk thread is: it runs a `DiskWorker`, whose events arrive once its operations have taken their
/// time.
final class DiskDriver {
  private final class Events { var queue: [DiskEvent] = [] }

  let worker: DiskWorker
  let journal: JournalDriver?
  private let events = Events()
  var commands: [DiskCommand] = []
  var step = DiskWorker.Step.idle
  var exchange: Exchange?
  /// When its next step is, and before when it can take none.
  var wake = UInt64.max
  var busyUntil: UInt64 = 0
  var sleepsUntil: UInt64 = 0
  /// When the current snapshot began.
  var saveStart: UInt64 = 0

  init(_ disk: SimulatedDisk, _ identity: NodeIdentity, _ simulation: SimulationOptions) {
    let bug = simulation.node.bug
    let shards: Int = simulation.shards ?? simulation.cores
    journal = simulation.hasJournals ? JournalDriver(shards: shards, memory: simulation.memory) : nil
    var options = DiskWorker.Options(node: identity.id)
    (options.dataDirectory, options.clusterName, options.bug) = (SimulatedDisk.directory, identity.clusterName, bug)
    var journalOptions = JournalWorker.Options(
      directory: SimulatedDisk.directory, node: identity.id, seed: identity.id.low)
    // Little data then suffices for checkpoints.
    (journalOptions.slack, journalOptions.blockSize, journalOptions.bug) = (512 << 10, 512, bug)
    options.journal = journal.map { (journalOptions, $0) }
    do { worker = try DiskWorker(options, files: disk) { [events] in events.queue.append($0) } } catch {
      preconditionFailure("a simulated directory always opens: \(error)")
    }
  }

  /// For `Node.init`. Opening a slow disk takes time, and its inventory follows as an event.
  func open(_ disk: SimulatedDisk, now: UInt64) -> OpenedDisk {
    guard disk.openTime > 0 else { return worker.inventory }
    events.queue.append(.opened(worker.inventory))
    busyUntil = now + disk.openTime
    journal?.busyUntil = busyUntil
    return .opening
  }

  var hasEvents: Bool { !events.queue.isEmpty }

  func takeEvents() -> [DiskEvent] { Swift.exchange(&events.queue, with: []) }
}

// Disk threads and internal connections.
extension World {
  /// Opens an internal connection and sends a request.
  mutating func openExchange(_ number: Int, sending request: [UInt8]) -> Exchange {
    let machine = hosts[number].machine!
    let exchange = Exchange(machine.occupy(0, pipe: -1, side: 0))
    machine.exchanges.append(exchange)
    tell(number, 0, .openedInternally(exchange.id))
    for start in stride(from: 0, to: request.count, by: 64 << 10) {
      tell(number, 0, .bytes(exchange.id, Array(request[start...].prefix(64 << 10))))
    }
    return exchange
  }

  /// Takes what has arrived.
  mutating func read(_ exchange: Exchange, _ number: Int) -> [UInt8] {
    if Swift.exchange(&exchange.owesSent, with: false) { tell(number, 0, .sent(exchange.id)) }
    return Swift.exchange(&exchange.bytes, with: [])
  }

  mutating func close(_ exchange: Exchange, _ number: Int) {
    hosts[number].machine?.exchanges.removeAll { $0 === exchange }
    tell(number, 0, .failed(exchange.id))
  }

  /// The core has sent bytes over an internal connection, or with nil has ended it.
  mutating func deliver(_ bytes: [UInt8]?, toExchange id: ConnectionID, _ number: Int, _ machine: Machine) {
    guard let exchange = machine.exchanges.first(where: { $0.id == id }) else { return }
    exchange.bytes += bytes ?? []
    if bytes == nil {
      exchange.hasEnded = true
    } else if exchange.bytes.count > Pipe.buffer {
      exchange.owesSent = true
    } else {
      tell(number, 0, .sent(id))
    }
    if machine.disk?.exchange === exchange { wakeDisk(number, at: now + 200_000) }
  }

  mutating func wakeDisk(_ number: Int, at time: UInt64) {
    guard let driver = hosts[number].machine?.disk else { return }
    var time = max(time, driver.busyUntil, hosts[number].pausedUntil)
    if let hung = hosts[number].disk?.hung, hung.contains(time) { time = hung.upperBound }
    guard time < driver.wake else { return }
    driver.wake = time
    queue.push(.disk, at: time, host: number)
  }

  mutating func runDisk(_ event: Event) {
    let number = Int(event.host)
    guard let machine = hosts[number].machine, let driver = machine.disk, driver.wake == event.time,
      let disk = hosts[number].disk
    else { return }
    driver.wake = .max
    guard now >= hosts[number].pausedUntil else { return wakeDisk(number, at: now) }
    guard !driver.hasEvents else {
      for event in driver.takeEvents() {
        if case .saved = event { restarts.noteSnapshot(began: driver.saveStart) }
        machine.node.handle(event, now: hosts[number].clock(now))
      }
      afterStep(number)
      return wakeDisk(number, at: now + 1_000)
    }
    guard takeStep(driver, number) else { return }
    if disk.hasLostPower { return failPower() }
    if driver.step != .receive, let exchange = driver.exchange.take() { close(exchange, number) }
    switch driver.step {
    case .send(let request): (driver.exchange, driver.step) = (openExchange(number, sending: request), .receive)
    case .sleep(let time): driver.sleepsUntil = now + time
    case .idle, .receive: break
    }
    driver.busyUntil = now + disk.takeElapsed()
    wakeDisk(number, at: now + 1_000)
  }

  /// Returns false if the worker has to wait.
  private mutating func takeStep(_ driver: DiskDriver, _ number: Int) -> Bool {
    if !driver.commands.isEmpty {
      let command = driver.commands.removeFirst()
      if case .start(.save) = command { driver.saveStart = now }
      driver.step = driver.worker.handle(command, wall: wall(number))
    } else if let exchange = driver.exchange, !exchange.bytes.isEmpty || exchange.hasEnded {
      driver.step = driver.worker.receive(read(exchange, number), wall: wall(number))
    } else if driver.step != .idle, now < driver.sleepsUntil {
      wakeDisk(number, at: driver.sleepsUntil)
      return false
    } else if driver.step == .receive {
      driver.worker.heartbeat()
      driver.sleepsUntil = now + World.second / 2
    } else if case .sleep = driver.step {
      driver.step = driver.worker.resume(wall: wall(number))
    } else {
      return false
    }
    return true
  }
}
