import Wire

/// A core's subscriptions to one map, and the index that finds the channels of a key.
final class WatchedMap {
  var subscriptions: [Subscription] = []
  /// By the hash of the prefix.
  private var channels: [UInt64: [WatchChannel]] = [:]
  /// The number of channels for each length of prefix, shortest first.
  private var lengths: [(length: Int, channels: Int)] = []

  private static func hash(_ prefix: UnsafeRawBufferPointer) -> UInt64 {
    xxh3(prefix.baseAddress, count: prefix.count, seed: 0)
  }

  subscript(topic: WatchTopic) -> WatchChannel? {
    channels[topic.prefix.withUnsafeBytes(Self.hash)]?.first { $0.topic == topic }
  }

  /// The narrowest subscription that reads all keys with this prefix.
  func subscription(covering prefix: [UInt8]) -> Subscription? {
    subscriptions.filter { prefix.starts(with: $0.prefix) }.max { $0.prefix.count < $1.prefix.count }
  }

  func insert(_ channel: WatchChannel) {
    channels[channel.topic.prefix.withUnsafeBytes(Self.hash), default: []].append(channel)
    count(length: channel.topic.prefix.count, by: 1)
  }

  func remove(_ channel: WatchChannel) {
    let hash: UInt64 = channel.topic.prefix.withUnsafeBytes(Self.hash)
    channels[hash]?.removeAll { $0 === channel }
    if channels[hash]?.isEmpty == true { channels[hash] = nil }
    count(length: channel.topic.prefix.count, by: -1)
  }

  /// Breaks the reference cycles between subscriptions, channels and members, because the core is being destroyed.
  func abandon() {
    for channel in channels.values.joined() { (channel.subscription, channel.members) = (nil, Roster()) }
    subscriptions = []
  }

  private func count(length: Int, by change: Int) {
    let index: Int = lengths.firstIndex { $0.length >= length } ?? lengths.count
    if index == lengths.count || lengths[index].length != length { lengths.insert((length, 0), at: index) }
    lengths[index].channels += change
    if lengths[index].channels == 0 { lengths.remove(at: index) }
  }

  /// Visits the channels that watch a key, with one lookup for each length of prefix.
  func forEachChannel(of key: UnsafeRawBufferPointer, _ body: (WatchChannel) -> Void) {
    for (length, _) in lengths {
      guard length <= key.count else { return }
      let prefix: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: key[..<length])
      for channel in channels[Self.hash(prefix)] ?? [] where channel.topic.prefix.elementsEqual(prefix) {
        body(channel)
      }
    }
  }
}
