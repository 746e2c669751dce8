import KVClient

/// A random operation on a map, which returns its result as text. Revisions differ between nodes, so only their
/// presence is compared.
private struct RandomOperation {
  private static let values = [
    "", "0", "-7", "+5", "007", " 1", "1.5", "1e2", "\(Int.max)", "word", "null", "[]", "[1,2]", "{}", #"{"a":1}"#,
    #"{"a":{"b":[1]},"c":"d"}"#, #"{"a":"#, "\u{FEFF}[3]", "[\u{0}1\u{0}]\u{0}", Checks.text(5000),
  ]
  private static let pointers = ["", "/", "a", "/a", "/a/b", "/a/b/0", "/a/b/-", "/0", "/5", "/-", "/c", "/~2"]

  private var state: UInt64

  init(seed: UInt64) { state = seed }

  private mutating func pick<Element>(_ elements: [Element]) -> Element {
    state = state &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
    return elements[Int(state >> 33) % elements.count]
  }

  private mutating func key() -> String { pick(["a", "ab", "b", "ä"]) }

  private mutating func condition(_ map: KVMap<String>, _ key: String) async throws -> KVCondition? {
    let (current, other) = (try await map.get(key)?.revision, KVRevision("1-1-1")!)
    return pick([nil, nil, nil, nil, .absent, .present, .revision(current ?? other), .revision(other)])
  }

  private mutating func step(_ map: KVMap<String>) async throws -> KVStep<String> {
    let key = key()
    let condition = try await condition(map, key)
    return pick([
      .get(key), .update(key, to: pick(Self.values), if: condition), .remove(key, if: condition),
      .increment(key, by: pick([-1, 2]), max: pick([nil, 3])),
    ])
  }

  mutating func run(on map: KVMap<String>) async throws -> String {
    let (key, value, pointer, kind) = (key(), pick(Self.values), pick(Self.pointers), pick(Array(0..<18)))
    let condition = try await condition(map, key)
    let result: Any
    do {
      result = try await kind < 13 ? single(kind, map, key, value, pointer, condition) : multiple(kind, map)
    } catch KVError.refused(let status, _) {
      result = "refused \(status)"
    } catch is DecodingError {
      result = "undecodable"
    }
    let stored = try await map[key]
    return "kind \(kind), key \(key), pointer \(pointer): \(result), then \(stored.debugDescription.prefix(80))"
  }

  private mutating func single(
    _ kind: Int, _ map: KVMap<String>, _ key: String, _ value: String, _ pointer: String, _ condition: KVCondition?
  ) async throws -> Any {
    switch kind {
    case 0, 1: try await map.update(key, to: value, if: condition)
    case 2: return try await map.remove(key, if: condition)
    case 3: return try await map.exchange(key, for: value, if: condition) as Any
    case 4: return try await map.take(key, if: condition) as Any
    case 5: return try await map.get(key, touch: .seconds(600))?.value as Any
    case 6:
      return try await map.increment(
        key, at: pick([nil, pointer]), by: pick([-3, 0, 1]), min: pick([nil, 0, 9]), max: pick([nil, 5]))
    case 7: return try await map.get(key, at: pointer, as: Int.self) as Any
    case 8: try await map.update(key, at: pointer, to: 4, if: condition)
    case 9: return try await map.remove(key, at: pointer, if: condition)
    case 10: try await map.merge(key, ["a": pick([nil, 1])], if: condition)
    case 11: try await map.push(key, at: pointer, 1, if: condition)
    default:
      let other = pick(Self.pointers)
      let edits: [KVEdit] = [
        .add(pointer, 1), .replace(pointer, 2), .test(pointer, 1), .remove(pointer), .move(from: other, to: pointer),
        .copy(from: other, to: pointer),
      ]
      try await map.patch(key, [pick(edits), pick(edits)], if: condition)
    }
    return "written"
  }

  private mutating func multiple(_ kind: Int, _ map: KVMap<String>) async throws -> Any {
    switch kind {
    case 13: return try await map.values(for: [key(), key()])
    case 14: return try await map.remove([key(), key()])
    case 15:
      let (prefix, order, isReversed) = (pick(["", "a"]), pick([KVOrder.any, .key, .number]), pick([false, true]))
      var (keys, items): ([String], [String]) = ([], [])
      for try await key in map.keys(prefix: prefix, order: order, isReversed: isReversed) { keys.append(key) }
      for try await item in map.items(prefix: prefix, order: order, isReversed: isReversed) {
        items.append("\(item.key)=\(item.value.prefix(30))")
      }
      return order == .any ? [keys.sorted(), items.sorted()] : [keys, items]
    default:
      let steps = [try await step(map), try await step(map), try await step(map)]
      return try await map.batch(steps).map { "\($0.revision != nil) \($0.value.debugDescription)" }
    }
  }
}

extension Checks {
  /// Runs the same random operations on a real node and in memory, and compares each result. The map `bank` is atomic.
  static func compare(_ real: KVClient, seed: UInt64, count: Int) async throws {
    let memory = KVClient.inMemory(atomicMaps: ["bank"])
    for name in ["bank", "compared"] {
      var (first, second) = (RandomOperation(seed: seed), RandomOperation(seed: seed))
      for index in 0..<count {
        let (expected, found) = (try await first.run(on: real.map(name)), try await second.run(on: memory.map(name)))
        guard expected != found else { continue }
        return fail("map \(name), seed \(seed), operation \(index)\n  node:   \(expected)\n  memory: \(found)")
      }
    }
  }
}
