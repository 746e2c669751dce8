import Wire

/// What the keys of an atomic batch come to.
struct AtomicBatch {
  /// Bytes that its records may take in the log: they are replicated in one frame.
  static var maximumBytes: Int { ReplicationPeer.copiedRecord }

  struct Key {
    let key: KeyRef
    /// What the log has of it.
    let found: Revision?
    private(set) var exists: Bool
    private(set) var value = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var contentType = RecordContentType()
    private(set) var expiry: UInt64 = 0
    /// How often the batch has changed it.
    private(set) var changes = 0
    /// The revision that it gets.
    var written: Revision?

    fileprivate init(_ key: KeyRef, _ record: RecordView?) {
      self.key = key
      found = record?.tag(in: key.partition)
      exists = record != nil
      guard let record else { return }
      value = record.value
      contentType = record.contentType
      expiry = record.expiry
    }

    var isChanged: Bool { changes > 0 }

    /// The revision that it had, or gets, after so many changes; nil for one between two of them, which nobody reads.
    func revision(after changes: Int) -> Revision? { changes == 0 ? found : changes == self.changes ? written : nil }

    /// What conditions are compared with: no client knows yet what the batch makes of the key.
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

  /// What an operation is answered.
  struct Result {
    let status: Status
    /// The place of its key.
    let key: Int
    let value: UnsafeRawBufferPointer
    let isRead: Bool
    /// How often the batch had changed the key then.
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
  /// The places of the keys that are written, in the order of their records.
  private(set) var order: [Int] = []
  /// The places of keys by their hash; of two keys with one hash, that of the first.
  private var places: [UInt64: Int] = [:]

  init(_ partition: PartitionID) { self.partition = partition }

  /// The place of a key, which is looked up when it comes for the first time.
  mutating func place(of key: KeyRef, _ lookUp: (KeyRef) -> RecordView?) -> Int {
    if let first = places[key.hash] {
      if let place = keys[first...].firstIndex(where: { $0.key.isSame(as: key) }) { return place }
    } else {
      places[key.hash] = keys.count
    }
    keys.append(Key(key, lookUp(key)))
    return keys.count - 1
  }

  /// Whether any key gets a value.
  var hasValues: Bool { keys.contains { $0.isChanged && $0.exists } }

  /// What the records take.
  func room(map mapCount: Int) -> Store.RunRoom {
    var room = Store.RunRoom()
    for key in keys where key.isChanged && (key.exists || key.found != nil) {
      let head = RecordHead(
        kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: key.exists ? key.expiry : 0,
        contentType: key.exists ? key.contentType : RecordContentType())
      room.add(
        RecordLayout.padded(head.prefixCount + mapCount + key.key.keyCount + key.value.count), expires: key.expiry > 0)
    }
    return room
  }

  /// Gives the records their offsets.
  mutating func place(from first: Offset, in epoch: Epoch) {
    let changed = keys.indices.filter { keys[$0].isChanged }
    order = changed.filter { keys[$0].exists } + changed.filter { !keys[$0].exists && keys[$0].found != nil }
    var offset = first
    for place in order {
      keys[place].written = Revision(partition: partition, epoch: epoch, offset: offset)
      offset = offset.next
    }
  }
}
