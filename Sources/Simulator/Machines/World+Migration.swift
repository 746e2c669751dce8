import Basics
import Engine

// Moves HTTP connections to another core after every response, in the same steps as the server's `ConnectionMover`.
extension World {
  /// Call when a core has heard that a send is complete.
  func beginMove(of id: ConnectionID, _ core: Int, _ machine: Machine) {
    guard options.movesConnections, machine.socket(id, core)!.pipe >= 0 else { return }
    let engine: UnsafeMutablePointer<Core> = machine.cores + core
    if engine.pointee.connections.suspend(id, &engine.pointee.shard) { machine.seats[core].suspended.append(id) }
  }

  /// Call when the effects of a turn have been carried out.
  mutating func continueMoves(_ number: Int, _ core: Int, _ machine: Machine) {
    machine.seats[core].suspended += exchange(&machine.cores[core].connections.recalled, with: [])
    for id in exchange(&machine.seats[core].suspended, with: []) {
      let state: Connections.MigrationState = machine.cores[core].connections.migrationState(
        id, machine.cores[core].shard)
      if state == .impossible || chance.permille(20) {
        machine.cores[core].connections.resume(id)
      } else if state == .ready, machine.seats[core].inbox.isEmpty {
        move(id, number, core, machine)
      } else {
        machine.seats[core].suspended.append(id)
      }
    }
  }

  private mutating func move(_ id: ConnectionID, _ number: Int, _ core: Int, _ machine: Machine) {
    let socket: Machine.Socket = machine.socket(id, core)!
    let moved: MigratingConnection = machine.cores[core].connections.detach(id)
    machine.vacate(id, core)
    let target: Int =
      moved.isRecalled ? machine.count - 1 : (core + 1 + chance.below(machine.count - 1)) % machine.count
    let newID: ConnectionID = machine.occupy(target, pipe: socket.pipe, side: socket.side)
    let pipe: Pipe = pipes[socket.pipe]!
    (pipe.ends[socket.side].core, pipe.ends[socket.side].id) = (target, newID)
    pipe.ends[socket.side].isPaused = false
    tell(number, target, .attached(newID, moved))
    schedule(socket.pipe, 1 - socket.side)
    report.connectionMoves += 1
  }
}
