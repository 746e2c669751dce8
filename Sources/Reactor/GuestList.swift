/// The backends of the loops for which another loop waits, by their numbers from 1.
///
/// Only the *active* guests are visited, so that a wait costs nothing for the idle ones.
struct GuestList<Backend: ~Copyable>: ~Copyable {
  typealias Guest = UnsafeMutablePointer<Backend>

  private let entries = UnsafeMutablePointer<Guest?>.allocate(capacity: 256)
  private let active = UnsafeMutablePointer<LoopSet>.allocate(capacity: 1)
  private var count: Int = 0

  init() {
    entries.initialize(repeating: nil, count: 256)
    active.initialize(to: LoopSet())
  }

  deinit {
    entries.deallocate()
    active.deallocate()
  }

  @inline(__always) var isEmpty: Bool { count == 0 }

  @inline(__always) subscript(number: UInt8) -> Guest { entries[Int(number)]! }

  /// Returns nil if the guest has left.
  @inline(__always) func activate(_ number: UInt8) -> Guest? {
    guard let guest = entries[Int(number)] else { return nil }
    active.pointee.insert(Int(number))
    return guest
  }

  @inline(__always) func visitActive(_ body: (Guest) -> Void) {
    if !isEmpty { active.pointee.visit { body(entries[$0]!) } }
  }

  @inline(__always) func filterActive(_ isIncluded: (Guest) -> Bool) -> LoopSet {
    var result = LoopSet()
    if !isEmpty { active.pointee.visit { if isIncluded(entries[$0]!) { result.insert($0) } } }
    return result
  }

  /// Visits the active guests, and deactivates those for which `staysActive` returns false.
  @inline(__always) func review(_ staysActive: (Guest) -> Bool) {
    if !isEmpty { active.pointee = filterActive(staysActive) }
  }

  mutating func add(_ guest: Guest, as number: UInt8) -> GuestActivity {
    precondition(number > 0 && entries[Int(number)] == nil, "the guest number is taken")
    entries[Int(number)] = guest
    count += 1
    active.pointee.insert(Int(number))
    return GuestActivity(active: active, number: Int(number))
  }

  mutating func remove(_ number: UInt8) {
    entries[Int(number)] = nil
    count -= 1
    active.pointee.remove(Int(number))
  }
}

/// Lets a guest tell its host's `GuestList` that it is active.
struct GuestActivity {
  let active: UnsafeMutablePointer<LoopSet>
  let number: Int

  @inline(__always) func note() { active.pointee.insert(number) }
}
