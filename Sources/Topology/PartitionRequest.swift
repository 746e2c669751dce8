import ServerWire
import Wire

/// What a node wants for one partition: asked for until the partition's entry changes.
package struct PartitionRequest: Equatable, Sendable {
  /// Which partition.
  package let partition: PartitionID
  /// The epoch it is meant for.
  package let epoch: Epoch
  /// What is wanted.
  package let change: PartitionChange

  package init(partition: PartitionID, epoch: Epoch, change: PartitionChange) {
    self.partition = partition
    self.epoch = epoch
    self.change = change
  }

  /// Bytes of requests in one datagram at most.
  static let maximumBytes = 1000

  /// Bytes that it takes: kind 1, partition 2, epoch 4, then by kind: 1 promise: epoch 4, offset 8; 2 resize: version
  /// 4, rf 1, slots; 3 activate: rf 1, slots; 4 handOver: version 4, slot 2. Slots are count 1, then 2 each.
  private var count: Int {
    switch change {
    case .promise: 19
    case .resize(_, _, let synced): 13 + 2 * synced.count
    case .activate(_, let synced): 9 + 2 * synced.count
    case .handOver: 13
    }
  }

  /// The requests' bytes, in as many pieces as datagrams are needed.
  package static func encoded(_ requests: [PartitionRequest]) -> [[UInt8]] {
    var pieces: [[UInt8]] = []
    var writer = BeaconWriter(capacity: maximumBytes)
    for request in requests {
      if !writer.bytes.isEmpty, writer.bytes.count + request.count > maximumBytes {
        pieces.append(writer.bytes)
        writer = BeaconWriter(capacity: maximumBytes)
      }
      request.write(to: &writer)
    }
    if !writer.bytes.isEmpty { pieces.append(writer.bytes) }
    return pieces
  }

  private func write(to writer: inout BeaconWriter) {
    func head(_ kind: UInt8) {
      writer.u8(kind)
      writer.u16(partition.rawValue)
      writer.u32(epoch.rawValue)
    }
    func slots(_ slots: SlotList) {
      writer.u8(UInt8(slots.count))
      for slot in slots { writer.u16(slot) }
    }
    switch change {
    case .promise(let end):
      head(1)
      writer.u32(end.epoch.rawValue)
      writer.u64(end.offset.rawValue)
    case .resize(let version, let factor, let synced):
      head(2)
      writer.u32(version)
      writer.u8(factor)
      slots(synced)
    case .activate(let factor, let synced):
      head(3)
      writer.u8(factor)
      slots(synced)
    case .handOver(let version, let successor):
      head(4)
      writer.u32(version)
      writer.u16(successor)
    }
  }

  /// Reads what one piece has.
  package static func decoded(_ bytes: [UInt8]) throws(BeaconError) -> [PartitionRequest] {
    try decode(bytes) { (reader) throws(BeaconError) in
      var requests: [PartitionRequest] = []
      while reader.remaining > 0 { requests.append(try PartitionRequest(&reader)) }
      return requests
    }
  }
}

extension PartitionRequest {
  private init(_ reader: inout BeaconReader) throws(BeaconError) {
    let (kind, partition, epoch) = (try reader.u8(), try reader.u16(), Epoch(try reader.u32()))
    guard partition < partitionCount else { throw .malformed }
    let change: PartitionChange
    switch kind {
    case 1:
      let last = Epoch(try reader.u32())
      change = .promise(LogEnd(epoch: last, offset: Offset(try reader.u64())))
    case 2:
      let (version, factor) = (try reader.u32(), try reader.u8())
      change = .resize(version: version, replicationFactor: factor, synced: try reader.slots())
    case 3:
      let factor = try reader.u8()
      change = .activate(replicationFactor: factor, synced: try reader.slots())
    case 4:
      let version = try reader.u32()
      change = .handOver(version: version, to: try reader.u16())
    default: throw .malformed
    }
    self.init(partition: PartitionID(partition), epoch: epoch, change: change)
  }
}

/// A member's word that it applied a fence, and where its log ends.
package struct Promise: Equatable, Sendable {
  /// Who.
  package let slot: MemberSlot
  /// Where its log ends.
  package let end: LogEnd

  package init(slot: MemberSlot, end: LogEnd) {
    self.slot = slot
    self.end = end
  }
}
