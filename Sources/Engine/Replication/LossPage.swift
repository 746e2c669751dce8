import Basics
import Topology
import Wire

/// Where an entry stands among those of all ledgers: the newest first, of two of one time the greater revision.
package struct LossPlace: Equatable, Comparable {
  /// When it was dropped, in milliseconds since 1970.
  var dropped: UInt64
  var revision: Revision

  /// Before the first of them.
  static var newest: LossPlace {
    LossPlace(
      dropped: .max, revision: Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(.max)))
  }
}

extension LossPlace {
  init(_ entry: LossLedger.Entry) {
    self.init(dropped: entry.dropped, revision: entry.revision)
  }

  /// As `after` says it: `dropped-partition-epoch-offset`. The first of all for anything else.
  init(text: UnsafeRawBufferPointer) { self = LossPlace(parsing: text) ?? .newest }

  /// The same; nil for anything else.
  package init?(parsing text: UnsafeRawBufferPointer) {
    guard let dash = text.firstIndex(of: UInt8(ascii: "-")),
      let dropped = Text.parseSigned(UnsafeRawBufferPointer(rebasing: text[..<dash]).bytes), dropped >= 0,
      let revision = Text.parseRevision(UnsafeRawBufferPointer(rebasing: text[(dash + 1)...]).bytes)
    else { return nil }
    self.init(dropped: UInt64(dropped), revision: revision)
  }

  /// What `init(parsing:)` reads.
  var text: [UInt8] {
    var text: [UInt8] = []
    appendJSONInteger(dropped, to: &text)
    text.append(UInt8(ascii: "-"))
    appendRevision(revision, to: &text)
    return text
  }

  /// Whether a is newer than b.
  package static func < (a: LossPlace, b: LossPlace) -> Bool {
    if a.dropped != b.dropped { return a.dropped > b.dropped }
    let (x, y) = (a.revision, b.revision)
    return (x.partition.rawValue, x.epoch, x.offset) > (y.partition.rawValue, y.epoch, y.offset)
  }
}

/// A page of `/v1/lost` while the ledgers' parts of it come in: bounded by the number of ledgers times
/// `Replicator.lostBytes`.
///
/// A part, from a core of this node's or of another's, is its head (`FrameListing`: `partition` is where the next core
/// of that node begins, `end` 1 if older entries are left out, `tag` how many there ever were, `keys` those that are
/// there), and each entry as 8 bytes of time, a `FrameRevision`, 4 bytes of length and the JSON, little-endian. Behind
/// them may be the remnants that the node knows of (`Remnant.write`).
package struct LostPage {
  private var items: [(place: LossPlace, json: [UInt8])] = []
  /// The oldest that is shown: some ledger has more that are older.
  private var floor: LossPlace?
  private var total: UInt64 = 0
  /// The maximum number of writes on the page.
  package var limit = 0
  /// The nodes whose ledgers are shown, and those that couldn't be asked.
  package var nodes: [String] = []
  package var missing: [String] = []
  /// All partitions' entries, of which those are shown that began anew.
  package var partitions: [PartitionEntry] = []
  /// Partitions that went on with what was left of them, as one or another node knows.
  var remnants: [Remnant] = []
  /// The JSON that describes the snapshot with which the cluster was founded, if it was.
  package var restored: [UInt8]?

  package init() {}

  /// Adds a ledger's part; nil if it isn't one, else the partition where the node's next core begins.
  @discardableResult
  package mutating func add(_ bytes: UnsafeRawBufferPointer) -> Int? {
    guard bytes.count >= FrameListing.count else { return nil }
    let head = FrameListing(bytes.baseAddress!)
    var rest = UnsafeRawBufferPointer(rebasing: bytes[FrameListing.count...])
    var last: LossPlace?
    for _ in 0..<head.keys {
      guard rest.count >= LostPage.entryHead else { return nil }
      let place = LossPlace(
        dropped: UInt64(littleEndian: rest.loadUnaligned(as: UInt64.self)),
        revision: FrameRevision.read(rest.baseAddress! + 8))
      let count = Int(UInt32(littleEndian: rest.loadUnaligned(fromByteOffset: 24, as: UInt32.self)))
      guard rest.count - LostPage.entryHead >= count else { return nil }
      items.append((place, Array(rest[LostPage.entryHead..<LostPage.entryHead + count])))
      last = place
      rest = UnsafeRawBufferPointer(rebasing: rest[(LostPage.entryHead + count)...])
    }
    add(Remnant.read(rest))
    if head.end != 0, let last { floor = floor.map { min($0, last) } ?? last }
    total += UInt64(head.tag)
    return Int(head.partition)
  }

  /// Takes what a node knows of: of two words about a partition the later one counts.
  mutating func add(_ others: [Remnant]) {
    for other in others {
      if let known = remnants.firstIndex(where: { $0.partition == other.partition }) {
        if remnants[known].before < other.before { remnants[known] = other }
      } else {
        remnants.append(other)
      }
    }
  }

  /// Bytes before an entry's JSON.
  static var entryHead: Int { 28 }

  /// The answer.
  package func text() -> [UInt8] {
    // What several members had of one write is one loss.
    var shown: [(place: LossPlace, json: [UInt8])] = []
    var revisions: Set<Revision> = []
    var isCut = floor != nil
    for item in items.sorted(by: { $0.place < $1.place }) {
      if let floor, item.place > floor { break }
      guard shown.count < limit else {
        isCut = true
        break
      }
      if revisions.insert(item.place.revision).inserted { shown.append(item) }
    }
    var json = JSONWriter()
    json.object { json in
      json.array("lost") { for item in shown { $0.add(json: item.json) } }
      json.add("next", isCut ? shown.last.map { String(decoding: $0.place.text, as: UTF8.self) } : nil)
      json.add("total", total)
      json.array("nodes") { for name in nodes { $0.add(nil, name) } }
      json.array("missing") { for name in missing { $0.add(nil, name) } }
      addPartitions(to: &json)
      if let restored { json.add("restored", json: restored) }
    }
    return json.finish()
  }

  /// `partitions` lost all their copies, so every revision of an epoch below `before` is gone. In `incomplete` ones,
  /// writes of those epochs may be missing.
  private func addPartitions(to json: inout JSONWriter) {
    json.array("partitions") { json in
      for (partition, entry) in partitions.enumerated() where entry.losses > 0 {
        json.object {
          $0.add("partition", partition)
          $0.add("before", entry.lostBefore.rawValue)
          $0.add("times", entry.losses)
        }
      }
    }
    json.array("incomplete") { json in
      for remnant in remnants.sorted(by: { $0.partition.rawValue < $1.partition.rawValue }) {
        json.object {
          $0.add("partition", remnant.partition.rawValue)
          $0.add("before", remnant.before.rawValue)
        }
      }
    }
  }
}
