import Basics
import Topology
import Wire

// This core's part of `/v1/lost`.
extension Replicator {
  /// Maximum bytes that one ledger adds to a page.
  private static var lostBytes: Int { 128 << 10 }

  /// Appends this core's part of a page; see `LostPage`.
  func appendLost(_ cursor: LossPlace, _ limit: UInt32, to text: inout [UInt8], _ shard: borrowing Shard) {
    let start = text.count
    text.append(contentsOf: [UInt8](repeating: 0, count: FrameListing.count))
    var count: UInt32 = 0
    var isCut = false
    for entry in state.ledger.entries.sorted(by: { LossPlace($0) < LossPlace($1) }) where cursor < LossPlace(entry) {
      guard count < limit, text.count - start < Replicator.lostBytes else {
        isCut = true
        break
      }
      appendLoss(entry, to: &text, shard)
      count += 1
    }
    let head = FrameListing(
      partition: UInt16(shard.partitions.upperBound), end: isCut ? 1 : 0, tag: UInt32(clamping: state.ledger.total),
      keys: count, slots: 0)
    text.withUnsafeMutableBytes { head.write(to: $0.baseAddress! + start) }
    // One core reports the remnants for the whole node.
    if shard.partitions.lowerBound == 0 { Remnant.write(shard.cluster.view?.remnants ?? [], to: &text) }
  }

  /// Executes `appendLost` for an operation relayed by another node.
  mutating func lost(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    var text: [UInt8] = []
    let key = UnsafeRawBufferPointer(start: operation.pointee.key.key, count: operation.pointee.key.keyCount)
    appendLost(LossPlace(text: key), operation.pointee.options.listing.keys, to: &text, shard)
    var result = OperationResult(status: .ok)
    result.value = shard.turn.scratch.copy(text)
    return result
  }

  private func appendLoss(_ entry: LossLedger.Entry, to text: inout [UInt8], _ shard: borrowing Shard) {
    var json = JSONWriter()
    let revision = entry.revision
    json.object {
      $0.add("revision", "\(revision.partition.rawValue)-\(revision.epoch.rawValue)-\(revision.offset.rawValue)")
      $0.add("partition", revision.partition.rawValue)
      $0.add("epoch", revision.epoch.rawValue)
      $0.add("offset", revision.offset.rawValue)
      $0.add("map", entry.map.isEmpty ? "default" : String(decoding: entry.map, as: UTF8.self))
      $0.add("key", String(decoding: entry.key, as: UTF8.self))
      $0.add("operation", entry.isRemoval ? "delete" : "put")
      $0.add("written", entry.written)
      $0.add("dropped", entry.dropped)
      $0.add("node", shard.configuration.name)
      $0.object("failover") {
        $0.add("epoch", entry.failover.rawValue)
        let member = shard.cluster.view?.topology?.member(entry.owner)
        $0.add(
          "owner",
          member.map(\.label) ?? (entry.owner == shard.cluster.node ? shard.configuration.name : entry.owner.short))
      }
    }
    var head = [UInt8](repeating: 0, count: LostPage.entryHead)
    head.withUnsafeMutableBytes { bytes in
      bytes.storeBytes(of: entry.dropped.littleEndian, as: UInt64.self)
      FrameRevision.write(revision, to: bytes.baseAddress! + 8)
      bytes.storeBytes(of: UInt32(json.bytes.count).littleEndian, toByteOffset: 24, as: UInt32.self)
    }
    text.append(contentsOf: head)
    text.append(contentsOf: json.bytes)
  }
}
