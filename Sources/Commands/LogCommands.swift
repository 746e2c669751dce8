import ArgumentParser
import CommandSupport
import Glibc
import Reactor
import ServerWire
import Wire

/// `kvd log`: appends to ordered logs and follows them.
struct LogCommands: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "log", abstract: "Append to an ordered log, follow it, or manage its groups.",
    subcommands: [
      LogAppend.self, LogTail.self, LogGroups.self, LogGroup.self, LogDead.self, LogRequeue.self, LogDiscard.self,
    ])
}

/// `kvd log append`: one message from the command line, or each line of standard input, as it comes.
struct LogAppend: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "append", abstract: "Append a message, or each line of standard input.")
  @Argument(help: "Name of the log.") var log: String
  @Argument(help: "Message to append. (default: each line of standard input)") var message: String?
  @Flag(help: "Print the positions of the appended messages as JSON.") var json = false
  @OptionGroup var sync: SyncOption
  @OptionGroup var connection: NodeOptions

  /// Bytes that are sent at once.
  private static var chunkSize: Int { 512 << 10 }
  private static var maximumLine: Int { 256 << 20 }

  func execute() throws {
    if let message { return try send(Array(message.utf8), "") }
    var text: [UInt8] = []
    var wasReached = false
    var decoder = LineDecoder()
    while true {
      let more = try StandardInput.readSome(atMost: LogAppend.chunkSize)
      let searched = text.count
      text += try decoder.decode(more)
      guard !more.isEmpty else { break }
      guard let end = text[searched...].lastIndex(of: UInt8(ascii: "\n")) else {
        if text.count > Self.maximumLine { throw ClientFailure(description: "a line is longer than 256 MiB.") }
        continue
      }
      try send(Array(text[...end]), "?split=lines", wasReached: wasReached)
      wasReached = true
      text.removeFirst(end + 1)
    }
    if !text.isEmpty { try send(text, "?split=lines", wasReached: wasReached) }
  }

  /// Sends messages until a node has them: under one idempotency key, so that they are stored once.
  private func send(_ body: [UInt8], _ query: String, wasReached: Bool = false) throws {
    let target = try Target.log(log, query.addingSync(sync.isOn), at: connection.address())
    let key = String(UInt64.random(in: 1 ... .max), radix: 16)
    let response = try Retry.untilAnswered(wasReached: wasReached) {
      try target.request("POST", body: body, fields: ["Idempotency-Key: \(key)"])
    }
    guard response.status == 201 else { throw response.failure(from: target.address) }
    guard json else { return }
    try response.readJSON(from: target.address) { try StandardOutput.write($0.bytes.string + "\n") }
  }
}

/// `kvd log tail`: prints messages, a line each, and goes on with those that come.
struct LogTail: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "tail", abstract: "Print the last messages of a log, and follow it.")
  @Argument(help: "Name of the log.") var log: String
  @Option(help: "Position of the first message to print. (default: the last ten messages)") var from: UInt64?
  @Option(help: ArgumentHelp("Number of messages to start with, unless --from is given.", valueName: "n")) var last:
    UInt64 = 10
  @Flag(help: "Exit after the last message instead of waiting for more.") var once = false
  @Flag(help: "Print each message as a JSON object with its position and time.") var json = false
  @OptionGroup var connection: NodeOptions

  /// What the command needs of a page of messages.
  private struct Page {
    var first: UInt64 = 1
    var last: UInt64 = 0
    var next: UInt64 = 1
    var cursor: String?
    var isReset = false
    var lines: [UInt8] = []
  }

  func execute() throws {
    // Asked even if `from` is given: it tells a wrong address from a node that goes away during the first wait.
    let start = try ask("?limit=1", wasReached: false)
    var next = max(from ?? max(start.last - min(start.last, last) + 1, start.first), 1)
    // Nodes up to 0.2.0 have no cursors, and refuse to be asked for one.
    let probe = try Target.log(log, "?limit=1&ids=cursor", at: connection.address())
    let hasCursors = try Retry.untilAnswered(wasReached: true) { try probe.request("GET") }.status != 400
    if !once { StandardOutput.exitWithReader() }
    var cursor: String?
    var waits = false
    while true {
      let query = "?from=\(cursor ?? "\(next)")&limit=1000\(hasCursors ? "&ids=cursor" : "")"
      let page = try ask(query + (waits ? "&wait=30s" : ""), wasReached: true)
      if page.isReset || page.next < next {
        writeError("kvd: the log has restarted; earlier messages may be missing.\n")
      } else if page.first > next {
        writeError("kvd: the log has dropped messages \(next) to \(page.first - 1).\n")
      }
      try StandardOutput.show(page.lines)
      if once, page.next > page.last { return }
      (next, cursor, waits) = (page.next, page.cursor, !once)
    }
  }

  private func ask(_ query: String, wasReached: Bool) throws -> Page {
    let target = try Target.log(log, query, at: connection.address())
    let response = try Retry.untilAnswered(wasReached: wasReached) { try target.request("GET") }
    return try response.readJSON(from: target.address) { document in
      guard document.kind == .object else {
        throw ClientFailure(description: "the response from \(target.address) is not a page of a log.")
      }
      var page = Page()
      var members = document.members()
      while let member = members.next() {
        if member.name.isString("first") { page.first = UInt64(member.value.integer ?? 1) }
        if member.name.isString("last") { page.last = UInt64(member.value.integer ?? 0) }
        if member.name.isString("next") { page.next = UInt64(member.value.integer ?? 1) }
        if member.name.isString("cursor") { page.cursor = member.value.plainText }
        if member.name.isString("reset") { page.isReset = true }
        guard member.name.isString("messages") else { continue }
        var messages = member.value.elements()
        while let message = messages.next() { LogTail.append(message, asJSON: json, to: &page.lines) }
      }
      return page
    }
  }

  /// Adds a line with a message as it was sent, or with its whole object.
  static func append(_ message: JSONValue, asJSON: Bool, to lines: inout [UInt8]) {
    // A message that is JSON may span several lines.
    guard !asJSON else {
      lines += message.bytes.filter { $0 != 10 && $0 != 13 } + [10]
      return
    }
    var value: JSONValue?
    var isEncoded = false
    var members = message.members()
    while let member = members.next() {
      if member.name.isString("value") { value = member.value }
      if member.name.isString("base64") { isEncoded = true }
    }
    guard let value else { return }
    var text: [UInt8] = []
    if !value.string(into: &text) { text = [UInt8](value.bytes) }
    if isEncoded, let count = text.withUnsafeMutableBufferPointer({ Base64.decode($0.baseAddress!, $0.count) }) {
      text.removeLast(text.count - count)
    }
    lines += text + [UInt8(ascii: "\n")]
  }
}

extension Target {
  /// A log of a node.
  static func log(_ name: String, _ query: String, at node: NodeAddress) throws -> Target {
    // The node refuses a name with any other character, which must not become a part of the path or query instead.
    let encoded = URLText.encode(name.utf8) { $0 > 32 && $0 < 127 && !"/?#%".utf8.contains($0) }
    return try node.target("/v1/logs/\(encoded)\(query)")
  }
}
