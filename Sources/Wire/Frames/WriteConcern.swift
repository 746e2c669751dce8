/// How many nodes must hold a write before it is acknowledged: `w` of a request. Two bytes on the wire.
@frozen public struct WriteConcern: Equatable, Sendable {
  /// 0 for a majority, 0xFFFF for all, else a number of nodes.
  public let rawValue: UInt16

  @inlinable package init(rawValue: UInt16) { self.rawValue = rawValue }

  /// More than half of the current copies. The default.
  @inlinable package static var majority: WriteConcern { WriteConcern(rawValue: 0) }
  /// The owner alone.
  @inlinable package static var one: WriteConcern { WriteConcern(rawValue: 1) }
  /// All current copies.
  @inlinable package static var all: WriteConcern { WriteConcern(rawValue: 0xFFFF) }
  /// The highest number of nodes that a request can ask for.
  @inlinable package static var maximumNodes: Int { 1024 }

  /// This many nodes, from 1 to `maximumNodes`; nil beyond.
  @inlinable package init?(nodes: Int64) {
    guard nodes >= 1, nodes <= Int64(Self.maximumNodes) else { return nil }
    rawValue = UInt16(nodes)
  }

  /// How many nodes must hold a write if there are `copies` copies, at least one. A majority is half of them, rounded
  /// down, plus one (Slot.tla: `Wq`).
  @inlinable package func nodes(copies: Int) -> Int {
    if rawValue == 0 { return copies / 2 + 1 }
    return rawValue == 0xFFFF ? max(copies, 1) : Int(rawValue)
  }
}

/// How new the state must be that a read shows. The numbers are on the wire and never change.
@frozen public enum ReadLevel: UInt8, Sendable {
  /// What this node's copy has.
  case local = 0
  /// Only what no failover can take back.
  case committed = 1
  /// The newest state at the moment of asking.
  case linearizable = 2
}

/// Whether a write must be on disk before it is confirmed. The numbers are on the wire and never change.
@frozen public enum SyncMode: UInt8, Sendable {
  /// Only if its map has the setting `sync`.
  case inherited = 0
  /// Yes: `sync=true`.
  case required = 1
  /// No, whatever its map's settings are. Only nodes use it, to restore snapshots.
  case waived = 2

  /// Compares inline; the synthesized operator is a generic call from another module.
  @inlinable public static func == (a: SyncMode, b: SyncMode) -> Bool {
    unsafeBitCast(a, to: UInt8.self) == unsafeBitCast(b, to: UInt8.self)
  }

  /// The opposite of `==`, also inline.
  @inlinable public static func != (a: SyncMode, b: SyncMode) -> Bool { !(a == b) }
}
