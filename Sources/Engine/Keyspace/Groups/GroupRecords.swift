import Basics
import ServerWire
import Topology
import Wire

/// The keys of a consumer group's records, which are in the partition of its log.
struct GroupKeys {
  /// The kinds of records.
  enum Part: Hashable {
    /// The names of all groups of the log.
    case directory
    case state
    case page(UInt64)
    case letter(UInt64)
    /// Says that the message at this position has a dead letter, so that a late acknowledgement is refused.
    case marker(UInt64)
  }

  let log: KeyRef
  let group: [UInt8]

  /// The states have a map of their own, so that they can be listed without the dead letters.
  static var stateMap: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: stateMark.utf8Start, count: 1) }
  private static var stateMark: StaticString { "\u{05}" }

  /// Calls `body` with a key: the log's name, a zero and the group's name, then a kind and a number if it has them.
  func withKey<Value, Failure>(_ part: Part, _ body: (KeyRef) throws(Failure) -> Value) throws(Failure) -> Value {
    var text: [UInt8] = []
    text.reserveCapacity(log.keyCount + group.count + 11)
    text.append(RecordLayout.groupPartMark)
    text += log.name
    text.append(0)
    if part != .directory { text += group }
    switch part {
    case .directory: break
    case .state: text[0] = RecordLayout.groupMark
    case .page(let number):
      text.append(1)
      text.append(raw: number)
    case .letter(let number):
      text.append(2)
      text.append(raw: number)
    case .marker(let position):
      text.append(3)
      text.append(raw: position)
    }
    return try text.withUnsafeBufferPointer { (text) throws(Failure) in
      let bytes: UnsafeRawBufferPointer = UnsafeRawBufferPointer(text)
      return try body(KeyRef(map: .init(rebasing: bytes[..<1]), key: .init(rebasing: bytes[1...])).placed(beside: log))
    }
  }

  func record(_ part: Part, _ store: borrowing Store) -> RecordView? { withKey(part) { store.peek($0) } }
}

/// Changes of a group's records. They can be too large for an atomic run, so they are written in an order of which any
/// prefix is consistent: new records, then the state that refers to them, then the removal of the old ones.
struct GroupChanges {
  private var added: [(part: GroupKeys.Part, value: [UInt8])] = []
  private var removed: [GroupKeys.Part] = []
  /// The bytes of all values so far.
  private(set) var bytes: Int = 0

  mutating func put(_ part: GroupKeys.Part, _ value: [UInt8]) {
    added.append((part, value))
    bytes += value.count
    // A requeued message that fails again keeps its marker.
    if removed.last == part { removed.removeLast() }
  }

  mutating func remove(_ part: GroupKeys.Part) { removed.append(part) }

  /// Changes nothing if it throws.
  func apply(_ keys: GroupKeys, claim: Store.Claim, _ shard: inout Shard) throws(StoreError) {
    var obsolete: [GroupKeys.Part] = []
    defer { for part in obsolete { keys.withKey(part) { _ = try? shard.store.remove($0, time: shard.wall) } } }
    for (part, value) in added {
      let stored: PutResult = try keys.withKey(part) { (key) throws(StoreError) in
        try value.withUnsafeBufferPointer { (value) throws(StoreError) in
          try shard.store.put(key, UnsafeRawBufferPointer(value), time: shard.wall, claim: claim)
        }
      }
      if !stored.existed { obsolete.append(part) }
    }
    obsolete = removed
  }
}

/// A copy of a message that has used up its attempts. The log may be trimmed past it.
struct DeadLetter {
  let position: UInt64
  let attempts: UInt64
  let message: RecordView

  var bytes: [UInt8] {
    var bytes: [UInt8] = []
    bytes.append(raw: position)
    bytes.append(raw: attempts)
    return bytes + message.bytes + repeatElement(0, count: message.room - message.length)
  }
}

extension DeadLetter {
  init?(_ bytes: UnsafeRawBufferPointer) {
    var cursor: RecordCursor = RecordCursor(UnsafeRawBufferPointer(rebasing: bytes.dropFirst(16)))
    guard let message: RecordView = cursor.next() else { return nil }
    self.init(
      position: bytes.loadUnaligned(as: UInt64.self), attempts: bytes.loadUnaligned(fromByteOffset: 8, as: UInt64.self),
      message: message)
  }
}

extension [UInt8] {
  /// Appends the memory of a value. All supported machines are little-endian.
  mutating func append(raw value: some BitwiseCopyable) { Swift.withUnsafeBytes(of: value) { self += $0 } }
}

extension Array where Element: BitwiseCopyable {
  /// Copies the elements from memory that need not be aligned.
  init(raw bytes: Swift.Slice<UnsafeRawBufferPointer>) {
    let count: Int = bytes.count / MemoryLayout<Element>.stride
    self.init(unsafeUninitializedCapacity: count) { buffer, initialized in
      UnsafeMutableRawBufferPointer(buffer).copyMemory(
        from: .init(rebasing: bytes.prefix(count * MemoryLayout<Element>.stride)))
      initialized = count
    }
  }
}
