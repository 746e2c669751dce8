import KVClientCore
import Wire

// Parts of JSON values. The rest of a value stays as it is, whoever else changes that.
extension KVMap {
  /// The part of a JSON value that a JSON Pointer (RFC 6901) names, as in `/address/city`; nil if there is none.
  public func get<Part: Decodable>(
    _ key: String, at pointer: String, as type: Part.Type = Part.self, read level: KVReadLevel = .local
  ) async throws -> Part? {
    var terms = terms(reading: level)
    terms.pointer = Array(pointer.utf8)
    let answer = try await client.call(.pointerGet, map: map, key: key, terms: terms)
    guard answer.status != 404 else { return nil }
    do {
      return try client.coder.decode(type, from: answer.bytes)
    } catch {
      throw decoder.annotate(error, key: key)
    }
  }

  /// Sets the part of a JSON value that a JSON Pointer names. What is missing on the way to it is created.
  @discardableResult
  public func update<Part: Encodable>(
    _ key: String, at pointer: String, to part: Part, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> KVRevision {
    var terms = terms(condition, concern)
    terms.pointer = Array(pointer.utf8)
    return try await write(.pointerSet, key, client.coder.encode(part), terms)
  }

  /// Removes a part of a JSON value. Returns whether it was there.
  @discardableResult
  public func remove(
    _ key: String, at pointer: String, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> Bool {
    var terms = terms(condition, concern)
    terms.pointer = Array(pointer.utf8)
    return try await client.call(.pointerRemove, map: map, key: key, terms: terms).status != 404
  }

  /// Puts an element in front of the one that a JSON Pointer names, as in `/tags/0`.
  @discardableResult
  public func add<Part: Encodable & Sendable>(
    _ key: String, at pointer: String, _ part: Part, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> KVRevision {
    try await patch(key, [.add(pointer, part)], if: condition, concern: concern)
  }

  /// Puts an element at the end of the array that a JSON Pointer names. Without a pointer the value is the array.
  @discardableResult
  public func push<Part: Encodable & Sendable>(
    _ key: String, at pointer: String = "", _ part: Part, if condition: KVCondition? = nil,
    concern: KVConcern = .majority
  ) async throws -> KVRevision {
    try await patch(key, [.add(pointer + "/-", part)], if: condition, concern: concern)
  }

  /// Changes several members of a JSON object at once: a merge patch (RFC 7396), in which `null` removes a member.
  @discardableResult
  public func merge<Patch: Encodable>(
    _ key: String, _ patch: Patch, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> KVRevision {
    try await write(.mergePatch, key, client.coder.encode(patch), terms(condition, concern))
  }

  /// Makes several edits of a JSON value, or none if one of them isn't possible (409): a JSON patch (RFC 6902).
  @discardableResult
  public func patch(
    _ key: String, _ edits: [KVEdit], if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> KVRevision {
    var text: [UInt8] = [UInt8(ascii: "[")]
    for edit in edits {
      if text.count > 1 { text.append(UInt8(ascii: ",")) }
      text += try edit.json(client.coder)
    }
    text.append(UInt8(ascii: "]"))
    return try await write(.jsonPatch, key, text, terms(condition, concern))
  }
}

/// One edit of a JSON value, for ``KVMap/patch(_:_:if:concern:)``. Places are JSON Pointers, as in `/tags/0`.
public struct KVEdit: Sendable {
  /// Makes its text.
  let json: @Sendable (any KVCoder) throws -> [UInt8]

  private init(_ name: String, _ path: String, from: String? = nil) {
    json = { _ in
      var members = ["op": name, "path": path]
      if let from { members["from"] = from }
      return try KVCoding.json(members)
    }
  }

  private init<Part: Encodable & Sendable>(_ name: String, _ path: String, _ part: Part) {
    json = { coder in
      // Only the value goes through the coder, which may rename members.
      var text = try KVCoding.json(["op": name, "path": path])
      text.removeLast()
      text += #","value":"#.utf8
      text += try coder.encode(part)
      return text + "}".utf8
    }
  }

  /// Puts an element in front of the one at this place, behind the last one with `-`, or sets a member.
  public static func add(_ path: String, _ part: some Encodable & Sendable) -> KVEdit { KVEdit("add", path, part) }
  /// Gives what is there another value.
  public static func replace(_ path: String, _ part: some Encodable & Sendable) -> KVEdit {
    KVEdit("replace", path, part)
  }
  /// Goes on only if this is there.
  public static func test(_ path: String, _ part: some Encodable & Sendable) -> KVEdit { KVEdit("test", path, part) }
  /// Removes what is there.
  public static func remove(_ path: String) -> KVEdit { KVEdit("remove", path) }
  /// Moves what is in one place to another.
  public static func move(from: String, to path: String) -> KVEdit { KVEdit("move", path, from: from) }
  /// Copies what is in one place to another.
  public static func copy(from: String, to path: String) -> KVEdit { KVEdit("copy", path, from: from) }
}
