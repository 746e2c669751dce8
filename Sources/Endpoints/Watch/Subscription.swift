import Engine
import Wire

/// Dispatches the changes that one reader fetches to the channels whose prefixes they match.
final class Subscription {
  let reader: WatchReader
  private let map: WatchedMap
  private(set) var channels: Roster<WatchChannel> = Roster()
  /// The channels that wait for the reader to refresh its offsets, and those that can be marked now.
  private var unmarked: [WatchChannel] = []
  private var due: [WatchChannel] = []
  private var cachedMark: SharedMark?
  /// The partitions that are being listed again after a reset.
  private var relisting: Set<Int> = []
  /// Where those listings ended. Deletions before these offsets were never dispatched.
  private var resetOffsets: [Int: UInt64] = [:]
  /// The highest offsets that the owners have reported to the readers of single clients.
  private var confirmed: [UInt64]

  /// A map with this many subscriptions on a core is split no further, because the owners filter every change for each.
  private static var splitLimit: Int { 32 }

  /// Starts reading the keys of `watch.topic` from its position.
  init(_ watch: Watch, _ context: inout some TaskHost) {
    reader = WatchReader(watch, client: nil, markedAt: context.monotonic)
    map = context.state.watches.maps[watch.topic.map] ?? WatchedMap()
    confirmed = watch.offsets
    context.state.watches.maps[watch.topic.map] = map
    map.subscriptions.append(self)
    reader.subscription = self
    reader.start(&context)
  }

  /// The prefix by which the owners filter its changes.
  var prefix: [UInt8] { reader.watch.topic.prefix }

  // MARK: Channels

  /// Opens a channel that receives all changes after the reader's position.
  func addChannel(_ topic: WatchTopic, now: UInt64) -> WatchChannel {
    var start: [UInt64] = reader.watch.offsets
    for (partition, offset) in reader.watch.asOf { start[partition] = max(start[partition], offset) }
    let channel: WatchChannel = WatchChannel(topic, start: start, now: now)
    map.insert(channel)
    adopt(channel)
    return channel
  }

  private func adopt(_ channel: WatchChannel) {
    channel.subscription = self
    channels.insert(channel)
    if channel.awaitsMark { unmarked.append(channel) }
  }

  /// Removes a channel. The subscription ends with its last one.
  func remove(_ channel: WatchChannel, _ context: inout some TaskHost) {
    channels.remove(channel)
    map.remove(channel)
    if unmarked.count > 2 * channels.count { unmarked.removeAll { $0.subscription == nil } }
    if channels.isEmpty { stop(&context) }
  }

  private func stop(_ context: inout some TaskHost) {
    (channels, unmarked, due) = (Roster(), [], [])
    reader.subscription = nil
    context.tasks.remove(reader.id)
    map.subscriptions.removeAll { $0 === self }
    if map.subscriptions.isEmpty { context.state.watches.maps[reader.watch.topic.map] = nil }
  }

  /// Closes all channels. Their members either continue with readers of their own, or are disconnected.
  func close(keepingStreams: Bool, _ context: inout some TaskHost) {
    for channel in channels.elements {
      for member in channel.members.elements {
        if keepingStreams { member.detach(at: reader.watch.offsets, &context) } else { member.cancel(&context) }
      }
      channel.close(&context)
    }
  }

  /// Replaces a subscription that falls behind with one for each next byte of its channels' prefixes, so that busy keys
  /// no longer delay the others. Returns false if it stays as it is.
  func split(_ context: inout some TaskHost) -> Bool {
    let length: Int = prefix.count
    guard map.subscriptions.count < Self.splitLimit || channels.count == 1,
      channels.elements.contains(where: { $0.topic.prefix.count > length })
    else { return false }
    var groups: [[WatchChannel]] = Array(repeating: [], count: 257)
    for channel in channels.elements {
      groups[channel.topic.prefix.count > length ? Int(channel.topic.prefix[length]) : 256].append(channel)
    }
    for group in groups where !group.isEmpty {
      var common: [UInt8] = group[0].topic.prefix
      for channel in group { while !channel.topic.prefix.starts(with: common) { common.removeLast() } }
      let part: Subscription = Subscription(reader.watch.narrowed(to: common), &context)
      (part.relisting, part.resetOffsets, part.confirmed) = (relisting, resetOffsets, confirmed)
      for channel in group { part.adopt(channel) }
    }
    stop(&context)
    return true
  }

  // MARK: Positions

  var isRelisting: Bool { !relisting.isEmpty }

  /// Whether a position refers to the reader's data, and is past all its resets.
  func canContinue(from watch: Watch) -> Bool {
    watch.life == reader.watch.life && !isRelisting && resetOffsets.allSatisfy { watch.offsets[$0.key] >= $0.value }
  }

  /// Records offsets that the owners have reported.
  func confirm(_ offsets: [UInt64]) { confirmed = zip(confirmed, offsets).map { max($0, $1) } }

  /// Whether the logs are known to reach the offsets that a client claims.
  func isConfirmed(_ offsets: [UInt64]) -> Bool {
    offsets.indices.allSatisfy { offsets[$0] <= max(confirmed[$0], reader.watch.offsets[$0]) }
  }

  // MARK: Events

  /// Whether a channel shows the value of this key.
  func needsValue(of key: UnsafeRawBufferPointer) -> Bool {
    var isNeeded: Bool = false
    map.forEachChannel(of: key) { if $0.subscription === self, $0.topic.showsValues { isNeeded = true } }
    return isNeeded
  }

  /// Publishes the changes of a page, after the reader has advanced past them.
  func dispatch(_ changes: Watch.Changes, _ context: inout some TaskHost) {
    cachedMark = nil
    if !changes.resets.isEmpty { reset(changes.resets, &context) }
    if isRelisting, reader.watch.isWhole {
      for partition in exchange(&relisting, with: []) { resetOffsets[partition] = reader.watch.offsets[partition] }
    }
    var changed: [WatchChannel] = []
    for record in changes.records {
      map.forEachChannel(of: record.key) { channel in
        guard channel.subscription === self else { return }
        if channel.staged.events.isEmpty { changed.append(channel) }
        channel.staged.append(record, showsValue: channel.topic.showsValues, &context)
      }
    }
    for channel in changed { channel.publish(exchange(&channel.staged, with: WatchPiece()), &context) }
    if !changed.isEmpty { WatchState.deliver(&context) }
  }

  private func reset(_ partitions: [Int], _ context: inout some TaskHost) {
    relisting.formUnion(partitions)
    for partition in partitions { confirmed[partition] = 0 }
    var chunk: WatchPiece = WatchPiece()
    chunk.appendReset(partitions)
    for channel in channels.elements { channel.publish(chunk, &context) }
  }

  // MARK: Marks

  /// The mark of the reader's position.
  var mark: SharedMark {
    if cachedMark == nil { cachedMark = SharedMark(reader.watch) }
    return cachedMark!
  }

  var needsMarks: Bool { !unmarked.isEmpty || !due.isEmpty }

  func requestMark(for channel: WatchChannel) {
    if !exchange(&channel.awaitsMark, with: true) { unmarked.append(channel) }
  }

  /// Schedules the requested marks, once the reader has refreshed its offsets.
  func startMarking(_ context: inout some TaskHost) {
    guard due.isEmpty, !unmarked.isEmpty else { return }
    swap(&due, &unmarked)
    context.state.watches.marking.append(self)
  }

  /// Marks at most `quota` channels, and schedules the rest.
  func continueMarking(quota: inout Int, _ context: inout some TaskHost) {
    while quota > 0, let channel: WatchChannel = due.popLast() {
      quota -= 1
      channel.awaitsMark = false
      channel.mark(&context)
    }
    if !due.isEmpty { context.state.watches.marking.append(self) }
  }
}
