import ServerWire

/// Datagrams of the control plane since the start, by kind: for `/metrics`.
package struct DatagramCounts: Sendable {
  /// Numbers of kinds are below this.
  package static let kinds = 40

  private var sent = InlineArray<40, UInt64>(repeating: 0)
  private var received = InlineArray<40, UInt64>(repeating: 0)
  /// Those that the kernel didn't take because its queues were full or there was no way; of any kind.
  package var dropped: UInt64 = 0

  package init() {}

  /// Counts a sent datagram.
  package mutating func countSent(_ kind: BeaconKind) { sent[Int(kind.rawValue)] &+= 1 }
  /// Counts a received datagram.
  package mutating func countReceived(_ kind: BeaconKind) { received[Int(kind.rawValue)] &+= 1 }

  /// Words of `append`.
  package static var words: Int { 2 * kinds + 1 }

  /// Adds all numbers as words.
  package func append(to text: inout [UInt8]) {
    func add(_ value: UInt64) { withUnsafeBytes(of: value) { text.append(contentsOf: $0) } }
    for kind in 0..<DatagramCounts.kinds { add(sent[kind]) }
    for kind in 0..<DatagramCounts.kinds { add(received[kind]) }
    add(dropped)
  }
}
