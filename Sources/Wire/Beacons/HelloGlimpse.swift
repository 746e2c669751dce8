/// What a HELLO claims that can't be verified, because it is sealed with another key or only one side has a key.
///
/// Anybody may have sent it. So it only shows that there are nodes of the same cluster name. It is read from fixed
/// places of the datagram, without the checksum or the seal.
package struct HelloGlimpse: Equatable, Sendable {
  /// XXH3 of the cluster's name.
  package let nameHash: UInt64
  /// Whether it claims to be a member of a cluster; otherwise it seeks one.
  package let isMember: Bool
  /// Who claims to have sent it.
  package let source: NodeID
  /// How many seekers it hears that it can verify.
  package let seenCount: Int

  /// Where the count of seekers stands behind the datagram's head: see `BeaconWriter.hello`.
  private static let seenPlace = 8 + 1 + 1 + 2 + 8 + 16 + 18

  /// Reads a datagram; nil if it is no HELLO of this version.
  package init?(_ datagram: UnsafeRawBufferPointer) {
    guard datagram.count > BeaconLayout.headCount + HelloGlimpse.seenPlace, datagram.count <= BeaconLayout.maximumCount
    else {
      return nil
    }
    let head = UInt64(littleEndian: datagram.loadUnaligned(as: UInt64.self))
    let expected = 0x0064_766B | UInt64(BeaconLayout.version) << 24 | UInt64(BeaconLayout.helloKind) << 32
    guard head & 0xFF_FFFF_FFFF == expected, Int(head >> 48) == datagram.count else { return nil }
    source = NodeID(
      high: UInt64(bigEndian: datagram.loadUnaligned(fromByteOffset: 24, as: UInt64.self)),
      low: UInt64(bigEndian: datagram.loadUnaligned(fromByteOffset: 32, as: UInt64.self)))
    nameHash = UInt64(littleEndian: datagram.loadUnaligned(fromByteOffset: BeaconLayout.headCount, as: UInt64.self))
    isMember = datagram[BeaconLayout.headCount + 8] & 1 != 0
    // What isn't an id but a note begins with "kvdn".
    let seen = BeaconLayout.headCount + HelloGlimpse.seenPlace
    seenCount = (0..<Int(datagram[seen])).count { index in
      let place = seen + 1 + 16 * index
      guard place + 16 <= datagram.count else { return false }
      return UInt32(bigEndian: datagram.loadUnaligned(fromByteOffset: place, as: UInt32.self)) != 0x6B76_646E
    }
    guard source != .none else { return nil }
  }
}
