import Basics
import Wire

/// The operations of a batch. An `Operation` is large, so those that differ only in key and value share one as their
/// template. `BatchCursor` puts them together.
package struct BatchItems {
  fileprivate struct Template {
    var operation: Operation
    /// Why its items cannot be executed, although the batch as a whole is well formed.
    var problem: Problem?
  }

  fileprivate struct Item {
    var key: UnsafeRawBufferPointer
    var body: UnsafeRawBufferPointer
    let hash: UInt64
    var idempotencyKey: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
    let template: Int32
    var keyRate: KeyRate = .low
  }

  fileprivate var templates: [Template] = []
  fileprivate var items: [Item] = []
  /// The most items that the batch can have.
  private let maximumCount: Int
  /// How many of each `copyBytes` has copied.
  private var copied: (templates: Int, items: Int) = (0, 0)

  /// Items of a usual batch. A larger one allocates for its maximum, since growing would copy all in one turn.
  private static var usualCount: Int { 128 }

  /// Makes an empty batch that will have at most so many operations.
  package init(maximumCount: Int) {
    self.maximumCount = maximumCount
    items.reserveCapacity(min(maximumCount, Self.usualCount))
  }

  /// The number of operations.
  package var count: Int { items.count }

  /// Whether the results can be much larger than the request.
  package var readsValues: Bool { templates.contains { !$0.operation.kind.isWrite || $0.operation.kind == .touch } }

  /// A key in the map of all valid operations; nil if they are in several maps.
  package var keyInCommonMap: KeyRef? {
    guard let first: Int = templates.firstIndex(where: { $0.problem == nil }) else { return nil }
    let key: KeyRef = templates[first].operation.key
    for index in first..<templates.count where templates[index].problem == nil {
      let other: KeyRef = templates[index].operation.key
      guard other.mapCount == key.mapCount, bytesEqual(other.map, key.map, key.mapCount) else { return nil }
    }
    return key
  }

  /// Adds an operation, and returns its template.
  @discardableResult
  package mutating func append(_ operation: Operation, problem: Problem? = nil) -> Int {
    if templates.count == Self.usualCount { templates.reserveCapacity(maximumCount) }
    var template: Template = Template(operation: operation, problem: problem)
    let key: KeyRef = operation.key
    template.operation.key = KeyRef(map: key.map, mapCount: key.mapCount, key: key.key, keyCount: 0, hash: 0)
    template.operation.body = UnsafeRawBufferPointer(start: nil, count: 0)
    templates.append(template)
    append(key, operation.body, template: templates.count - 1)
    return templates.count - 1
  }

  /// Adds an operation that differs from an earlier one only in its key and its value.
  @inline(__always)
  package mutating func append(key: UnsafeRawBufferPointer, body: UnsafeRawBufferPointer, template: Int) {
    let map: UnsafeRawBufferPointer = UnsafeRawBufferPointer(
      start: templates[template].operation.key.map, count: templates[template].operation.key.mapCount)
    append(map.isEmpty ? KeyRef(key) : KeyRef(map: map, key: key), body, template: template)
  }

  @inline(__always)
  private mutating func append(_ key: KeyRef, _ body: UnsafeRawBufferPointer, template: Int) {
    if items.count == Self.usualCount { items.reserveCapacity(maximumCount) }
    let name: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: key.key, count: key.keyCount)
    items.append(Item(key: name, body: body, hash: key.hash, template: Int32(template)))
  }

  /// The partition of a valid write; nil for any other operation.
  package func partition(ofWrite index: Int) -> PartitionID? {
    let template: Int = Int(items[index].template)
    guard templates[template].operation.kind.isWrite, templates[template].problem == nil else { return nil }
    return PartitionID(hash: items[index].hash)
  }

  /// Gives a write an idempotency key. All valid writes of a batch must have one, or none.
  package mutating func setIdempotencyKey(_ key: UnsafeRawBufferPointer, rate: KeyRate, at index: Int) {
    (items[index].idempotencyKey, items[index].keyRate) = (key, rate)
  }

  /// Copies what the operations that were added since the last call refer to, so that they outlive the turn.
  ///
  /// - Parameter start: the first operation that is still needed.
  package mutating func copyBytes(from start: Int, to memory: inout Scratch) {
    for index in copied.templates..<templates.count {
      templates[index].operation.copyBytes(to: &memory)
      guard let problem: Problem = templates[index].problem else { continue }
      templates[index].problem = Problem(problem.status, borrowing: memory.copy(problem.message))
    }
    for index in max(start, copied.items)..<items.count {
      if !items[index].key.isEmpty { items[index].key = memory.copy(items[index].key) }
      if !items[index].body.isEmpty { items[index].body = memory.copy(items[index].body) }
      if !items[index].idempotencyKey.isEmpty { items[index].idempotencyKey = memory.copy(items[index].idempotencyKey) }
    }
    copied = (templates.count, items.count)
  }
}

/// A position in `BatchItems`, and the operation there.
package struct BatchCursor {
  /// The position.
  package var index: Int
  /// The operation at `index` and its problem, after `load`.
  package var operation: Operation = Operation(kind: .get, key: KeyRef(UnsafeRawBufferPointer(start: nil, count: 0)))
  package private(set) var problem: Problem?
  private var template: Int32 = -1
  /// The positions whose records have been prefetched, and the slots that their keys probably have.
  private var prefetched: Range<Int> = 0..<0
  private var slots: InlineArray<16, UnsafeMutablePointer<Slot>?> = InlineArray(repeating: nil)

  /// Makes a cursor that has loaded nothing yet.
  package init(at index: Int) { self.index = index }

  /// Puts the operation at `index` together.
  @inline(__always)
  package mutating func load(_ batch: borrowing BatchItems) {
    let item: BatchItems.Item = batch.items[index]
    if item.template != template { loadTemplate(item.template, of: batch) }
    operation.key = KeyRef(
      map: operation.key.map, mapCount: operation.key.mapCount, key: item.key.baseAddress.unsafelyUnwrapped,
      keyCount: item.key.count, hash: item.hash)
    operation.body = item.body
    guard !item.idempotencyKey.isEmpty else { return }
    operation.hasOptions = true
    (operation.options.idempotencyKey, operation.options.keyRate) = (item.idempotencyKey, item.keyRate)
    if operation.kind != .put { Fingerprint.assign(to: &operation) }
  }

  private mutating func loadTemplate(_ number: Int32, of batch: borrowing BatchItems) {
    template = number
    operation = batch.templates[Int(number)].operation
    problem = batch.templates[Int(number)].problem
  }

  /// The slot that the loaded operation's key probably has. It prefetches the records of several operations at a time.
  @inline(__always)
  mutating func slot(in batch: borrowing BatchItems, _ shard: borrowing Shard) -> UnsafeMutablePointer<Slot>? {
    if !prefetched.contains(index) { prefetch(batch, shard) }
    return slots.span[index &- prefetched.lowerBound]
  }

  @inline(never)
  private mutating func prefetch(_ batch: borrowing BatchItems, _ shard: borrowing Shard) {
    prefetched = index..<min(batch.count, index + slots.count)
    let isWrite: Bool = operation.kind.isWrite
    for position in prefetched where shard.isHere(batch.items[position].hash) {
      shard.store.prefetchHome(of: batch.items[position].hash)
    }
    for position in prefetched {
      let hash: UInt64 = batch.items[position].hash
      slots[position - index] = shard.isHere(hash) ? shard.store.prefetchValue(of: hash, isWrite: isWrite) : nil
    }
  }
}
