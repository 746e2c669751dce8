import KVClientCore
import Wire

#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

// Listings, changes and logs of the in-memory node. Listings and changes always fit in one page.
extension MemoryData {
  /// Milliseconds since 1970.
  static func now() -> UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return UInt64(time.tv_sec) * 1000 + UInt64(time.tv_nsec) / 1_000_000
  }

  // MARK: - Records

  /// A record with its padding.
  private func record(
    _ kind: RecordKind, _ map: [UInt8], _ key: [UInt8], _ value: [UInt8], offset: UInt64, flags: UInt8 = 0,
    type: RecordContentType = RecordContentType()
  ) -> [UInt8] {
    let head = RecordHead(
      kind: kind, flags: flags, epoch: epoch, offset: Offset(offset), time: Self.now(), contentType: type)
    let valueStart = head.prefixCount + map.count + key.count
    let count = valueStart + value.count
    var bytes = [UInt8](repeating: 0, count: RecordLayout.padded(count))
    bytes.replaceSubrange(head.prefixCount..<count, with: map + key + value)
    let hash = value.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    bytes.withUnsafeMutableBytes {
      head.write(to: $0.baseAddress!, length: count, mapCount: map.count, keyCount: key.count)
      RecordLayout.seal($0.baseAddress!, valueStart: valueStart, valueHash: hash)
    }
    return bytes
  }

  /// A key's record: as it was written, or where its last change is.
  private func record(_ name: Name, _ item: Item, isChange: Bool) -> [UInt8] {
    let kind: RecordKind = item.value == nil ? .remove : .put
    guard isChange, item.changeOffset != item.offset else {
      return record(kind, name.map, name.key, item.value ?? [], offset: item.offset)
    }
    // A touched record names the revision that the value is known by.
    var first: [UInt8] = []
    withUnsafeBytes(of: epoch.rawValue.littleEndian) { first += $0 }
    withUnsafeBytes(of: item.offset.littleEndian) { first += $0.prefix(6) }
    first.append(item.contentType)
    return first.withUnsafeBytes {
      record(
        kind, name.map, name.key, item.value ?? [], offset: item.changeOffset, flags: RecordLayout.isTouched,
        type: RecordContentType(literal: $0))
    }
  }

  // MARK: - Listings

  /// The keys of a map that begin with what is behind the first byte of `name`'s key.
  private func names(_ name: Name) -> [Name] {
    items.keys.filter { $0.map == name.map && $0.key.starts(with: name.key.dropFirst()) && item($0) != nil }
  }

  func list(_ name: Name, _ view: OperationView) -> ClientAnswer {
    var found = names(name)
    var body: [UInt8] = []
    if view.operation == .listValues, let terms = ListingTerms(view.record.value) {
      found = sorted(found, terms)
      if terms.isCount { withUnsafeBytes(of: UInt64(exchange(&found, with: []).count).littleEndian) { body += $0 } }
      for name in found { body += record(name, items[name]!, isChange: false) }
    } else {
      for (place, name) in found.enumerated() {
        if place > 0 { body.append(UInt8(ascii: ",")) }
        name.key.withUnsafeBytes { appendJSONString($0, to: &body) }
      }
    }
    let range = FrameListing(partition: UInt16(partitionCount), end: 0, keys: UInt32(found.count))
    var bytes = [UInt8](repeating: 0, count: FrameListing.count)
    bytes.withUnsafeMutableBytes { range.write(to: $0.baseAddress!) }
    return ClientAnswer(status: 200, bytes: bytes + body)
  }

  /// Executes `deleteKeys`.
  mutating func deleteKeys(_ name: Name, of map: [UInt8]) -> ClientAnswer {
    let isWhole: Bool = name.key == [UInt8(ascii: "*")]
    guard isWhole || name.key.count > 1 else { return ClientAnswer(error: 400, "Not applied: the prefix is empty.") }
    let stored: [[UInt8]] =
      isWhole ? [map, [RecordLayout.atomicMark] + map, [RecordLayout.cacheMark] + map] : [name.map]
    let found: [Name] = stored.flatMap { names(Name(map: $0, key: name.key)) }
    guard found.isEmpty || !maps.isChecked(map) else {
      return ClientAnswer(
        error: 409, "Not applied: the in-memory node deletes the keys of a checked map only one by one.")
    }
    for key in found { store(Item(), key) }
    if isWhole { _ = maps.set(map, SettingsDocument(KVMapSettings(mode: .replicated)).bytes) }
    return ClientAnswer(status: 200, bytes: Array(#"{"deleted":\#(found.count),"next":null}"#.utf8))
  }

  private func sorted(_ names: [Name], _ terms: ListingTerms) -> [Name] {
    let numbered = names.compactMap { name -> (name: Name, number: ListingNumber)? in
      guard terms.order == .number else { return (name, ListingNumber(0)) }
      return items[name]!.value!.withUnsafeBytes { ListingNumber($0) }.map { (name, $0) }
    }
    guard terms.order != .place else { return names }
    let wanted = numbered.filter { item in item.name.key.withUnsafeBytes { terms.isWithin(item.number, $0) } }
    return wanted.sorted { a, b in
      a.name.key.withUnsafeBytes { first in
        b.name.key.withUnsafeBytes { terms.isBefore(a.number, first, b.number, $0) }
      }
    }.map(\.name)
  }

  // MARK: - Changes

  /// All partitions have one log: a change's number is its offset in it.
  func readChanges(_ name: Name, _ view: OperationView) -> ClientAnswer {
    guard let question = ChangePage(view.record.value) else {
      return ClientAnswer(error: 400, "The request for changes is malformed.")
    }
    var known = [UInt64](repeating: question.next == 0 ? .max : question.next - 1, count: partitionCount)
    // A reader that starts from the beginning of a partition only gets the values that exist.
    var omitsRemovals = [Bool](repeating: false, count: partitionCount)
    for place in question.places {
      omitsRemovals[place.partition] = !place.isAsOf && place.offset == 0
      if !place.isAsOf { known[place.partition] = place.offset == ChangePage.Place.end ? last : place.offset }
    }
    let isNew = question.feed == 0
    let changes = items.filter { other, item in
      guard other.map == name.map, other.key.starts(with: name.key.dropFirst()) else { return false }
      let offset = known[Int(other.partition.rawValue)]
      return item.changeOffset > offset && (item.value != nil || !omitsRemovals[Int(other.partition.rawValue)])
    }
    var page = ChangePage()
    (page.feed, page.isWhole, page.next, page.count) = (1, true, last + 1, changes.count)
    if isNew || question.wantsPlaces { page.places = (0..<partitionCount).map { ChangePage.Place($0, last) } }
    let sorted = changes.sorted { $0.value.changeOffset < $1.value.changeOffset }
    let records = sorted.map { record($0.key, $0.value, isChange: true) }
    return ClientAnswer(status: 200, bytes: page.bytes + records.joined())
  }

  // MARK: - Logs

  mutating func appendMessage(_ log: [UInt8], _ view: OperationView) -> ClientAnswer {
    last += 1
    let position = UInt64(logs[log, default: MemoryLog()].records.count + 1)
    let key = withUnsafeBytes(of: (position + (logs[log]?.base ?? 0)).littleEndian) { [UInt8]($0) }
    let message = record(.message, log, key, [UInt8](view.record.value), offset: last)
    logs[log, default: MemoryLog()].records.append(message)
    return ClientAnswer(status: 201, bytes: withUnsafeBytes(of: position.littleEndian) { [UInt8]($0) })
  }

  /// Applies a log's retention, and returns the log.
  @discardableResult
  mutating func trimLog(_ name: [UInt8]) -> MemoryLog {
    logs[name]?.trim(now: Self.now(), unfinished: groups.oldestUnfinished(of: name))
    return logs[name] ?? MemoryLog()
  }

  mutating func setLog(_ name: [UInt8], _ body: [UInt8]) -> ClientAnswer {
    last += 1
    trimLog(name)
    let hadGroups: Bool = body.isEmpty && groups.deleteAll(of: name)
    let answer: ClientAnswer = logs[name, default: MemoryLog()].set(body)
    return hadGroups ? ClientAnswer(status: 204) : answer
  }
}
