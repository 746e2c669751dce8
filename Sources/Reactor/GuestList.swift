/// The backends of the loops for which another loop waits, by their numbers from 1.
struct GuestList<Backend: ~Copyable>: ~Copyable {
  private let entries = UnsafeMutablePointer<UnsafeMutablePointer<Backend>?>.allocate(capacity: Int(UInt8.max))
  /// The highest number in use.
  private var end = 0

  deinit { entries.deallocate() }

  @inline(__always) var isEmpty: Bool { end == 0 }

  @inline(__always) subscript(number: UInt8) -> UnsafeMutablePointer<Backend> { find(number)! }

  @inline(__always) func find(_ number: UInt8) -> UnsafeMutablePointer<Backend>? {
    Int(number) <= end ? entries[Int(number) &- 1] : nil
  }

  @inline(__always) func visit(_ body: (UnsafeMutablePointer<Backend>) -> Void) {
    var position = 0
    while position < end {
      if let guest = entries[position] { body(guest) }
      position &+= 1
    }
  }

  /// Returns the guest's number.
  mutating func add(_ guest: UnsafeMutablePointer<Backend>) -> UInt8 {
    let position = (0..<end).first { entries[$0] == nil } ?? end
    let number = UInt8(position + 1)
    entries[position] = guest
    end = max(end, position + 1)
    return number
  }

  mutating func remove(_ number: UInt8) {
    entries[Int(number) - 1] = nil
    while end > 0, entries[end - 1] == nil { end -= 1 }
  }
}
