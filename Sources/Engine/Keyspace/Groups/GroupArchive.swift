import Basics
import ServerWire
import Topology
import Wire

/// The groups of a log as a snapshot has them: a sequence of chunks after the log's messages.
///
/// A group may change between its chunks. Its state is read first and its dead letters up to the newest, so a message
/// may then be restored twice, but never be missed.
enum GroupArchive {
  private enum Kind: UInt8 { case end, state, letters }

  /// Reads the chunk at a cursor, which is empty at first. The last chunk has no next cursor.
  static func read(_ log: KeyRef, at cursor: [UInt8], _ store: borrowing Store) -> (chunk: [UInt8], next: [UInt8]?) {
    // The cursor is the last group, followed by the number of its next dead letter if it may have more.
    let words: [ArraySlice<UInt8>] = cursor.split(separator: UInt8(ascii: " "))
    let last: [UInt8] = Array(words.first ?? [])
    if words.count > 1, let from: UInt64 = UInt64(String(decoding: words[1], as: UTF8.self)),
      var group: ConsumerGroup = ConsumerGroup(GroupKeys(log: log, group: last), store),
      let found = letters(of: &group, from: from, store)
    {
      return found
    }
    guard let name: [UInt8] = store.groupNames(of: log).first(where: last.lexicographicallyPrecedes),
      var group: ConsumerGroup = ConsumerGroup(GroupKeys(log: log, group: name), store)
    else { return (head(.end, []), nil) }
    var chunk: [UInt8] = head(.state, name)
    chunk.append(raw: group.state)
    for delivery in group.deliveries.due(at: .max, store) where delivery.letter == nil { chunk.append(raw: delivery) }
    return (chunk, name + " 0".utf8)
  }

  private static func head(_ kind: Kind, _ name: [UInt8]) -> [UInt8] {
    [kind.rawValue, UInt8(name.count)] + name
      + repeatElement(0, count: RecordLayout.padded(2 + name.count) - 2 - name.count)
  }

  /// Each letter is its number, 1 if it is requeued, and its `DeadLetter.bytes`.
  private static func letters(of group: inout ConsumerGroup, from: UInt64, _ store: borrowing Store) -> (
    chunk: [UInt8], next: [UInt8]?
  )? {
    let taken: [UInt64] =
      from < group.state.firstRequeued
      ? group.deliveries.due(at: .max, store).compactMap(\.letter).filter { $0 >= from } : []
    let first: UInt64 = min(max(from, group.state.firstRequeued), group.state.letterEnd)
    var (chunk, next): ([UInt8], UInt64) = (head(.letters, group.keys.group), from)
    for number in taken + (first..<group.state.letterEnd).prefix(Limits.takenMessages) {
      guard let letter: DeadLetter = group.letter(number, store) else { continue }
      if next > from, chunk.count + letter.message.room > Keyspace.snapshotPage { break }
      chunk.append(raw: number)
      chunk.append(raw: UInt64(number < group.state.firstDead ? 1 : 0))
      chunk += letter.bytes
      next = number + 1
    }
    return next > from ? (chunk, group.keys.group + " \(next)".utf8) : nil
  }

  /// Restores a chunk, which may be repeated. A group that exists is kept. Returns false if the chunk is malformed.
  ///
  /// - Parameter end: the position after the snapshot's last message.
  static func restore(
    _ chunk: UnsafeRawBufferPointer, of log: KeyRef, end: UInt64, _ keyspace: inout Keyspace, _ shard: inout Shard
  ) throws(StoreError) -> Bool {
    guard chunk.count >= 8, let kind: Kind = Kind(rawValue: chunk[0]), chunk[1] <= Limits.groupName,
      case let start = RecordLayout.padded(2 + Int(chunk[1])), start <= chunk.count
    else { return false }
    let name: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: chunk[2..<2 + Int(chunk[1])])
    let keys: GroupKeys = GroupKeys(log: log, group: Array(name))
    let body: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: chunk[start...])
    switch (kind, ConsumerGroup(keys, shard.store)) {
    case (.end, _): try keyspace.noteGroups(of: log, &shard)
    case (.state, nil):
      guard !name.isEmpty, (try? shard.checkMapName(name.bytes)) != nil,
        var group: ConsumerGroup = try keyspace.createGroup(keys, &shard),
        restore(state: body, end: end, to: &group, shard.store)
      else { return false }
      try group.save(claim: .write, &shard)
    case (.letters, var group?):
      guard restore(letters: body, to: &group) else { return false }
      try group.save(claim: .write, &shard)
    case (.state, _), (.letters, nil): break
    }
    return true
  }

  private static func restore(
    state bytes: UnsafeRawBufferPointer, end: UInt64, to group: inout ConsumerGroup, _ store: borrowing Store
  ) -> Bool {
    let size: Int = MemoryLayout<ConsumerGroup.State>.size
    guard bytes.count >= size else { return false }
    let saved: ConsumerGroup.State = bytes.loadUnaligned(as: ConsumerGroup.State.self)
    guard saved.timeout <= Text.maximumDuration, saved.attempts < UInt32.max else { return false }
    // Positions in a log that the restore has not begun may belong to other messages.
    let progress: UInt64 = store.logSettings(group.keys.log).groups == .restoring ? saved.next : 0
    // The group was read after the messages, so it may have gone beyond them.
    let next: UInt64 = max(group.positions.lowerBound, min(progress, end, group.positions.upperBound))
    group.state = ConsumerGroup.State(
      timeout: saved.timeout, attempts: saved.attempts, trim: saved.trim, next: next, restoredEnd: 0)
    for delivery in [Delivery](raw: bytes[size...]).prefix(Limits.unfinishedMessages)
    where (group.positions.lowerBound..<next).contains(delivery.id) {
      group.deliveries.set(delivery.id, to: delivery, store)
    }
    return true
  }

  private static func restore(letters bytes: UnsafeRawBufferPointer, to group: inout ConsumerGroup) -> Bool {
    var rest: UnsafeRawBufferPointer = bytes
    while !rest.isEmpty {
      guard let letter: DeadLetter = DeadLetter(UnsafeRawBufferPointer(rebasing: rest.dropFirst(16))),
        case let number = rest.loadUnaligned(as: UInt64.self), number < Delivery.letterBit
      else { return false }
      if number >= group.state.restoredEnd {
        group.add(letter)
        group.state.restoredEnd = number + 1
        if rest[8] == 1 { group.state.firstDead = group.state.letterEnd }
      }
      rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(32 + letter.message.room))
    }
    return true
  }
}
