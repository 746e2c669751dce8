/// The constants of the datagram format that clients need to recognize a HELLO.
package enum BeaconLayout {
  /// The version of the format.
  package static var version: UInt8 { 1 }
  /// The kind byte of a HELLO.
  package static var helloKind: UInt8 { 1 }
  /// Bytes before the fields of a kind.
  package static var headCount: Int { 64 }
  /// The maximum size of a datagram: the minimum MTU of IPv6, 1280, less the IPv6 and UDP headers.
  package static var maximumCount: Int { 1232 }
}
