/// Where a node listens: an IPv6 address, or an IPv4 one in its mapped form (RFC 4291, section 2.5.5.2), and a port.
@frozen package struct PeerAddress: Equatable, Hashable, Comparable, Sendable {
  /// The first eight bytes of the address, big-endian.
  package let high: UInt64
  /// The last eight bytes of the address, big-endian.
  package let low: UInt64
  /// The port; 0 where nothing listens.
  package let port: UInt16

  @inlinable package init(high: UInt64, low: UInt64, port: UInt16) {
    self.high = high
    self.low = low
    self.port = port
  }

  /// An IPv4 address as its four bytes, the first one most significant.
  @inlinable package init(v4: UInt32, port: UInt16) {
    self.init(high: 0, low: 0xFFFF_0000_0000 | UInt64(v4), port: port)
  }

  /// Nowhere.
  @inlinable package static var none: PeerAddress { PeerAddress(high: 0, low: 0, port: 0) }

  /// The IPv4 address, if it is one.
  @inlinable package var v4: UInt32? {
    high == 0 && low >> 32 == 0xFFFF ? UInt32(truncatingIfNeeded: low) : nil
  }

  // Written out, as that of `UniqueID`.
  @inlinable package static func == (a: PeerAddress, b: PeerAddress) -> Bool {
    a.low == b.low && a.port == b.port && a.high == b.high
  }
  @inlinable package static func != (a: PeerAddress, b: PeerAddress) -> Bool { !(a == b) }

  @inlinable package static func < (a: PeerAddress, b: PeerAddress) -> Bool {
    (a.high, a.low, a.port) < (b.high, b.low, b.port)
  }
}
