import ServerWire
import Wire

/// What a node that leaves has, and of which too few copies are with members that stay: it would be lost with the node.
package struct Departure: Equatable, Sendable {
  /// Partitions with keys.
  package var partitions = 0
  package var keys = 0
  /// Bytes that others have yet to take, as far as this node knows.
  package var bytes = 0
  /// Bytes a second by which they became fewer of late; 0 where they don't.
  package var rate = 0
  /// Whether a member that should take them says that it has no room.
  package var isRoomShort = false
  /// When a client of HTTP last asked this node for data, since it was told to stop (monotonic nanoseconds); else 0.
  package var askedAt: UInt64 = 0

  package init() {}

  /// Whether the node may end without a loss.
  package var isEmpty: Bool { partitions == 0 }

  /// What two cores have.
  package static func + (a: Departure, b: Departure) -> Departure {
    var sum = a
    sum.partitions += b.partitions
    sum.keys += b.keys
    sum.bytes += b.bytes
    sum.rate += b.rate
    sum.isRoomShort = a.isRoomShort || b.isRoomShort
    sum.askedAt = max(a.askedAt, b.askedAt)
    return sum
  }
}

extension Departure {
  /// How much it is, how long it may take, and what is in the way, for people.
  ///
  /// - Parameter hasLeader: whether the node knows a leader, without whom nobody can take anything over.
  package func sentence(hasLeader: Bool) -> String {
    var text =
      """
      Other nodes have yet to receive \(Departure.words(bytes)) of this node's data (\(partitions) partitions, \
      \(keys) keys)
      """
    if rate > 0, bytes > 0 {
      text += ", \(Departure.words(rate))/s: \(max(1, bytes / rate)) s remaining"
    }
    if !hasLeader {
      text += "; the transfer is blocked because the cluster has no majority"
    } else if isRoomShort {
      text += "; one of them is out of memory: add a node or more memory"
    }
    return text + "."
  }

  /// A number of bytes in the largest unit of which there are ten.
  static func words(_ bytes: Int) -> String {
    let units = ["bytes", "KiB", "MiB", "GiB"]
    var unit = 0
    while unit + 1 < units.count, bytes >> (10 * (unit + 1)) >= 10 { unit += 1 }
    return "\(bytes >> (10 * unit)) \(units[unit])"
  }
}
