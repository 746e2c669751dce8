import Basics
import Topology
import Wire

/// The state that an atomic batch's dry run builds up.
struct AtomicBatch {
  /// Maximum bytes of a batch's records, which must be replicated in one frame.
  static var maximumBytes: Int { ReplicationPeer.copiedRecord }

  struct Key {
    let key: KeyRef
    /// The key's revision before the batch.
    let found: Revision?
    /// The size of its record and value before the batch.
    let foundSize: (room: Int, value: Int)
    private(set) var exists: Bool
    private(set) var value = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var contentType = RecordContentType()
    private(set) var expiry: UInt64 = 0
    /// The number of times the batch has changed the key.
    private(set) var changes = 0
    /// The key's revision after the batch.
    var written: Revision?

    fileprivate init(_ key: KeyRef, _ record: RecordView?) {
      self.key = key
      found = record?.tag(in: key.partition)
      foundSize = (record?.room ?? 0, record?.value.count ?? 0)
      exists = record != nil
      guard let record else { return }
      value = record.value
      contentType = record.contentType
      expiry = record.expiry
    }

    var isChanged: Bool { changes > 0 }

    /// The key's revision after `changes` changes; nil for an intermediate state, which is never visible.
    func revision(after changes: Int) -> Revision? { changes == 0 ? found : changes == self.changes ? written : nil }

    /// The revision that conditions are checked against. Once the key is changed, it is one that no client can know.
    var revision: Revision? {
      guard exists else { return nil }
      return isChanged ? Revision(partition: PartitionID(.max), epoch: Epoch(0), offset: Offset(0)) : found
    }

    mutating func set(_ value: UnsafeRawBufferPointer, _ contentType: RecordContentType, _ expiry: UInt64) {
      exists = true
      changes += 1
      (self.value, self.contentType, self.expiry) = (value, contentType, expiry)
    }

    mutating func remove() {
      exists = false
      changes += 1
      value = UnsafeRawBufferPointer(start: nil, count: 0)
    }
  }

  /// The result of one operation.
  struct Result {
    let status: Status
    /// An index into `keys`.
    let key: Int
    let value: UnsafeRawBufferPointer
    let isRead: Bool
    /// The number of changes to the key up to and including this operation.
    var changes = 0

    init(
      _ status: Status, _ key: Int, _ value: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
      isRead: Bool = false
    ) {
      self.status = status
      self.key = key
      self.value = value
      self.isRead = isRead
    }
  }

  let partition: PartitionID
  var keys: [Key] = []
  var results: [Result] = []
  /// Indices of the keys to write, in record order.
  private(set) var order: [Int] = []
  /// Key indices by hash. On a collision, the index of the first key.
  private var places: [UInt64: Int] = [:]

  init(_ partition: PartitionID) { self.partition = partition }

  /// Returns the key's index, looking the key up on first use.
  mutating func place(of key: KeyRef, _ lookUp: (KeyRef) -> RecordView?) -> Int {
    if let first = places[key.hash] {
      if let index = keys[first...].firstIndex(where: { $0.key.isSame(as: key) }) { return index }
    } else {
      places[key.hash] = keys.count
    }
    keys.append(Key(key, lookUp(key)))
    return keys.count - 1
  }

  /// Whether any key gets a value.
  var hasValues: Bool { keys.contains { $0.isChanged && $0.exists } }

  /// The space that the records need.
  func room(map mapCount: Int) -> Store.RunRoom {
    var space = Store.RunRoom()
    for key in keys where key.isChanged && (key.exists || key.found != nil) {
      let head = RecordHead(
        kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: key.exists ? key.expiry : 0,
        contentType: key.exists ? key.contentType : RecordContentType())
      let room = RecordLayout.padded(head.prefixCount + mapCount + key.key.keyCount + key.value.count)
      space.add(room, expires: key.expiry > 0)
      space.growth += (key.exists ? room : 0) - key.foundSize.room
      if key.exists, Store.claim(room: room, value: key.value.count, replacing: key.foundSize) == .write {
        space.addsData = true
      }
    }
    return space
  }

  /// Assigns offsets to the records.
  mutating func place(from first: Offset, in epoch: Epoch) {
    let changed = keys.indices.filter { keys[$0].isChanged }
    order = changed.filter { keys[$0].exists } + changed.filter { !keys[$0].exists && keys[$0].found != nil }
    var offset = first
    for index in order {
      keys[index].written = Revision(partition: partition, epoch: epoch, offset: offset)
      offset = offset.next
    }
  }
}

extension Operation {
  /// Whether a write may need memory: it is neither a deletion nor an atomic batch that only reads and deletes.
  @inline(__always) var storesValues: Bool {
    kind == .batch ? batchStoresValues : kind != .delete && !kind.concernsGroup
  }

  private var batchStoresValues: Bool {
    guard OperationView.count(in: body) != nil else { return true }
    var rest = body
    while rest.count > 0 {
      let view = OperationView(rest.baseAddress!)
      guard view.operation == .get || view.operation == .delete else { return true }
      rest = UnsafeRawBufferPointer(rebasing: rest[FrameLayout.padded(view.length)...])
    }
    return false
  }
}
