import Basics
import Wire

/// A random sample of one core's recent requests, from which `/v1/top` estimates traffic by key, map and client.
///
/// Requests are divided into blocks, and one of each block is chosen at random, so periodic traffic cannot hide. The
/// block size follows the request rate: the cost per second is nearly constant, and light traffic is counted exactly.
/// Samples are only aggregated when somebody asks. Times are monotonic nanoseconds.
struct RequestSampler: ~Copyable {
  struct Sample {
    let time: UInt64
    let hash: UInt64
    /// The size of its block: the number of requests that it represents.
    let weight: Int
    /// The offset of its key among all bytes ever written to `names`.
    fileprivate let position: Int
    let client: PeerAddress
    fileprivate let key: CopiedKey
    let route: Route
    let isWrite: Bool
    let bytes: Int
  }

  /// Requests to skip before the next sample, and those after it in its block.
  private var countdown = 0
  private var remainder = 0
  private var blockSize = 1
  /// When the block size is next adjusted, and the samples and estimated requests since the last adjustment.
  private var periodEnd: UInt64 = 0
  private var periodSamples = 0
  private var periodRequests = 0
  private var random: Chance
  /// Two rings, and how much was ever written to each.
  private let samples = UnsafeMutablePointer<Sample>.allocate(capacity: Limits.keptSamples)
  private let names = UnsafeMutableRawPointer.allocate(
    byteCount: Limits.sampledKeyBytes + CopiedKey.capacity, alignment: 8)
  private var sampleCount = 0
  private var nameBytes = 0

  private static var period: UInt64 { 1_000_000_000 }

  init(seed: UInt64) { random = Chance(seed: seed) }

  deinit {
    samples.deallocate()
    names.deallocate()
  }

  /// Counts a batch of requests. If it returns true, call `choose` until that returns nil.
  @inline(__always)
  mutating func count(_ requests: Int, now: UInt64) -> Bool {
    countdown &-= requests
    return countdown < 0 || now >= periodEnd
  }

  /// Chooses the next sample from the batch that was counted last.
  mutating func choose(among requests: Int, now: UInt64) -> (index: Int, weight: Int)? {
    if now >= periodEnd {
      let seconds = Int((now - periodEnd) / Self.period) + 1
      blockSize = periodRequests / seconds / Limits.samplesPerSecond + 1
      (periodEnd, periodSamples, periodRequests, remainder) = (now + Self.period, 0, 0, 0)
      countdown = beginBlock() - requests
    }
    guard countdown < 0 else { return nil }
    let chosen = (requests + countdown, blockSize)
    periodSamples += 1
    periodRequests += blockSize
    // Traffic has grown since the last period.
    if periodSamples > Limits.samplesPerSecond, periodSamples % 32 == 0 { blockSize *= 2 }
    countdown += 1 + beginBlock()
    return chosen
  }

  /// Returns the number of requests to skip before the next block's sample.
  private mutating func beginBlock() -> Int {
    let offset = Int(random.next() % UInt64(blockSize))
    defer { remainder = blockSize - 1 - offset }
    return remainder + offset
  }

  /// Stores a chosen request. `bytes` is the size of the value that it writes.
  mutating func add(
    _ key: KeyRef, _ route: Route, isWrite: Bool, bytes: Int, from client: PeerAddress, weight: Int, now: UInt64
  ) {
    let copy = CopiedKey(key, to: names + nameBytes % Limits.sampledKeyBytes)
    (samples + sampleCount % Limits.keptSamples).initialize(
      to: Sample(
        time: now, hash: key.hash, weight: weight, position: nameBytes, client: client, key: copy, route: route,
        isWrite: isWrite, bytes: bytes))
    sampleCount += 1
    nameBytes += copy.count
  }

  /// The samples since a time, newest first. `isComplete` is false if some of them have been overwritten.
  func samples(since start: UInt64) -> (samples: [Sample], isComplete: Bool) {
    var found: [Sample] = []
    for number in (max(0, sampleCount - Limits.keptSamples)..<sampleCount).reversed() {
      let sample = samples[number % Limits.keptSamples]
      guard sample.time >= start else { return (found, true) }
      guard nameBytes - sample.position <= Limits.sampledKeyBytes - CopiedKey.capacity else { break }
      found.append(sample)
    }
    return (found, found.count == sampleCount)
  }

  func target(of sample: Sample) -> RequestTarget { sample.key.target(in: name(of: sample)) }

  /// Whether two samples are of one map; false for logs.
  func haveSameMap(_ a: Sample, _ b: Sample) -> Bool {
    let map: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: name(of: a), count: Int(a.key.mapCount))
    return map.first != RecordLayout.logMark
      && map.elementsEqual(UnsafeRawBufferPointer(start: name(of: b), count: Int(b.key.mapCount)))
  }

  private func name(of sample: Sample) -> UnsafeMutableRawPointer { names + sample.position % Limits.sampledKeyBytes }
}
