import Basics
import ServerWire
import Topology
import Wire

// Converts HTTP requests for consumer groups to operations.
extension LogRequest {
  /// Whether the query names a group or has tickets.
  var concernsGroup: Bool {
    var rest: Swift.Slice<UnsafeRawBufferPointer> = UnsafeRawBufferPointer(start: bytes, slice: head.pointee.query)[...]
    while head.pointee.hasQuery, position == nil, !rest.isEmpty {
      let text: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: rest)
      if text.starts("group") || text.starts("done=") || text.starts("retry=") || text.starts("touch=") { return true }
      rest = rest.drop { $0 != UInt8(ascii: "&") }.dropFirst()
    }
    return false
  }

  /// The operation, with its `GroupRequest` in scratch memory. The owner validates that.
  func groupOperation(_ shard: inout Shard) throws(Problem) -> Operation {
    let method: HTTPMethod = head.pointee.method
    guard method != .patch else { throw .methodNotAllowed }
    guard method != .post || body.isEmpty else {
      throw Problem(.invalid, "A request for a group takes no body. To append a message, omit group.")
    }
    var operation: Operation = Operation(
      method == .post ? .updateMessages : method.isWrite ? .setGroup : .readGroups, log: name, body: body)
    var lines: [UInt8] = method == .delete ? Array("op=delete\n".utf8) : method == .put ? try settings(&shard) : []
    try shard.readQuery(head, bytes) { (shard, name, value) throws(Problem) in
      if name.equals("wait") {
        operation.options.range = WriteWait(milliseconds: UInt64(try KeyRequest.readWait(value))).range
      } else if name.equals("sync") || name.equals("timeout") && method != .put {
        try KeyRequest.read(clusterWord: name, value, &operation, &shard.turn)
      } else {
        guard operation.kind != .setGroup || name.equals("group") else {
          throw shard.turn.unknownParameter(name, known: "group and sync; the settings are in the body")
        }
        if method == .post, name.equals("op"), value.equals("take") { operation.kind = .takeMessages }
        try Self.append(name, value, to: &lines)
      }
    }
    try KeyRequest.readIdempotencyKey(head, bytes, &operation, limit: shard.limits.idempotencyKey)
    operation.body = shard.turn.scratch.copy(lines)
    try operation.validate()
    return operation
  }

  private func settings(_ shard: inout Shard) throws(Problem) -> [UInt8] {
    guard !body.isEmpty else { return [] }
    try JSONValue.checkSize(ofSettings: body)
    guard let document: JSONValue = try? JSONValue(validating: shard.turn.scratch.plainJSON(body)),
      document.kind == .object || document.isUnsetObject
    else { throw .badGroupSettings }
    try document.refuseRepeatedSettings()
    var lines: [UInt8] = []
    var members = document.members()
    while let member: JSONMember = members.next() {
      let known: [StaticString] = ["timeout", "attempts", "trim", "from"]
      guard let name: StaticString = known.first(where: member.name.isString) else { throw .badGroupSettings }
      if member.value.kind != .null {
        try Self.append(name.description.utf8, member.value.parse { Array($0) }!, to: &lines)
      }
    }
    return lines
  }

  private static func append(_ name: some Collection<UInt8>, _ value: some Collection<UInt8>, to lines: inout [UInt8])
    throws(Problem)
  {
    let start: Int = lines.count
    lines += name
    lines.append(UInt8(ascii: "="))
    lines += value
    guard !lines[start...].contains(UInt8(ascii: "\n")) else {
      throw Problem(.invalid, "A parameter contains a line break.")
    }
    lines.append(UInt8(ascii: "\n"))
  }
}

extension Problem {
  fileprivate static var badGroupSettings: Problem {
    Problem(.invalid, #"Expected {"timeout":"30s","attempts":5,"trim":true,"from":1}; each setting is optional."#)
  }
}
