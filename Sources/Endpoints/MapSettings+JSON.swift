import Basics
import Engine
import Topology
import Wire

extension Problem {
  static var tooManyReplicas: Problem {
    Problem(
      .invalid,
      "replicas must not exceed the cluster's --replicas: all maps share the same partitions and copies."
    )
  }
  static var settingsUnknown: Problem {
    Problem(
      .unknownResult, "Unknown: the cluster has not confirmed the settings in time. Read them, or set them again.")
  }
  static var settingsConflict: Problem {
    Problem(.conflict, "This map's settings were changed concurrently. Read them, and set them again.")
  }
}

extension MapSettings {
  /// Reads a JSON object of settings, each optional. Omitted ones are taken from `base`.
  init(_ body: UnsafeRawBufferPointer, over base: MapSettings = MapSettings()) throws(Problem) {
    self = base
    try JSONValue.checkSize(ofSettings: body)
    let document: JSONValue
    do {
      document = try JSONValue(validating: body)
    } catch {
      throw Problem(.invalid, "The body is not valid JSON (RFC 8259).")
    }
    guard document.kind == .object else { throw Problem(.invalid, "Map settings must be a JSON object.") }
    try document.refuseRepeatedSettings()
    var members = document.members()
    while let member = members.next() { try read(member) }
    if syncs, mode == .cache { throw .cacheSync }
    if isLease, mode == .cache { throw Problem(.invalid, "A map in mode cache does not support lease.") }
  }

  /// Gives a setting its default. Returns false if there is none of that name.
  private mutating func reset(_ name: JSONValue) -> Bool {
    let resets: [(name: StaticString, apply: (inout MapSettings) -> Void)] = [
      ("replicas", { $0.replicas = 0 }), ("mode", { $0.mode = $0.mode.whenOmitted }), ("ttl", { $0.timeToLive = 0 }),
      ("history", { $0.history = 0 }), ("evict", { $0.evicts = nil }), ("quota", { $0.quota = 0 }),
      ("sync", { $0.syncs = false }), ("lease", { $0.isLease = false }), ("read", { $0.readLevel = .local }),
      ("cache-control", { $0.cacheControl = [] }),
    ]
    return resets.first { name.isString($0.name) }?.apply(&self) != nil
  }

  private mutating func read(_ member: JSONMember) throws(Problem) {
    if member.value.kind == .null, reset(member.name) { return }
    if member.name.isString("replicas") {
      guard let count = member.value.wholeNumber, count >= 1, count <= 64 else {
        throw Problem(.invalid, "replicas must be an integer from 1 to 64.")
      }
      replicas = UInt16(count)
    } else if member.name.isString("mode") {
      if member.value.isString("replicated") {
        mode = .replicated
      } else if member.value.isString("cache") {
        mode = .cache
      } else if member.value.isString("checked") {
        mode = .checked
      } else {
        guard member.value.isString("atomic") else {
          throw Problem(.invalid, "mode must be replicated, cache, atomic or checked.")
        }
        mode = .atomic
      }
    } else if member.name.isString("ttl") {
      guard let milliseconds = member.value.parse(\.asDuration) else {
        throw Problem(.invalid, "ttl must be a duration such as 500ms, 30s, 5m, 1h or 2d; 0 for none.")
      }
      timeToLive = milliseconds
    } else if member.name.isString("history") {
      guard let bytes = member.value.parse(\.asSize) else {
        throw Problem(.invalid, "history must be a size such as 64MiB.")
      }
      history = bytes
    } else if member.name.isString("evict") {
      guard let flag = member.value.boolean else { throw Problem(.invalid, "evict must be true, false or null.") }
      evicts = flag
    } else if member.name.isString("quota") {
      guard let bytes = member.value.parse(\.asSize) else {
        throw Problem(.invalid, "quota must be a size such as 64MiB; 0 for none.")
      }
      quota = bytes
    } else if member.name.isString("sync") {
      guard let flag = member.value.boolean else { throw .badSync }
      syncs = flag
    } else if member.name.isString("lease") {
      guard let flag: Bool = member.value.boolean else { throw Problem(.invalid, "lease must be true or false.") }
      isLease = flag
    } else if member.name.isString("read") {
      guard let level: ReadLevel = member.value.parse(ReadLevel.init(text:)) else { throw .badReadLevel }
      readLevel = level
    } else if member.name.isString("cache-control") {
      cacheControl = []
      guard member.value.string(into: &cacheControl), cacheControl.count <= Self.maximumCacheControl,
        cacheControl.allSatisfy({ $0 >= 0x20 && $0 <= 0x7E })
      else {
        throw Problem(.invalid, "cache-control must be up to 128 characters of ASCII text, such as max-age=60.")
      }
    } else {
      throw Problem(
        .invalid,
        """
        Unsupported setting. The settings are replicas, mode, ttl, history, evict, quota, sync, lease, read and \
        cache-control.
        """)
    }
  }

  /// The settings as a JSON object.
  package var json: [UInt8] {
    let duration = [UInt8](unsafeUninitializedCapacity: 32) { $1 = Text.writeDuration(timeToLive, to: $0.baseAddress!) }
    var json = JSONWriter()
    json.object {
      if replicas == 0 { $0.add("replicas", nil) } else { $0.add("replicas", replicas) }
      $0.add("mode", mode.name.description)
      $0.add("ttl", utf8: duration.span.bytes)
      $0.add("history", history)
      // Omitted by default, because earlier releases reject them in a snapshot.
      if let evicts { $0.add("evict", evicts) }
      if quota > 0 { $0.add("quota", quota) }
      if syncs { $0.add("sync", true) }
      if isLease { $0.add("lease", true) }
      if readLevel != .local { $0.add("read", "\(readLevel)") }
      if !cacheControl.isEmpty { $0.add("cache-control", String(decoding: cacheControl, as: UTF8.self)) }
    }
    return json.bytes
  }
}
