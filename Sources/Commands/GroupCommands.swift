import ArgumentParser
import CommandSupport
import KVClientCore
import ServerWire
import Wire

/// The arguments that select a consumer group.
struct GroupOptions: ParsableArguments {
  @Argument(help: "Name of the log.") var log: String
  @Argument(help: "Name of the consumer group.") var group: String
  @Flag(help: "Print one JSON object per line.") var json: Bool = false
  @OptionGroup var connection: NodeOptions

  /// Sends a request for the group, with retries. Returns nil if the response has no content.
  @discardableResult
  func request<Value>(
    _ method: String, _ query: String = "", body: [UInt8] = [], sync: Bool = false, read: (JSONValue) throws -> Value?
  ) throws -> Value? {
    let query: String = "?group=" + URLText.encode(group, inQuery: true) + query
    let target: Target = try Target.log(log, query.addingSync(sync), at: connection.address())
    let fields: [String] = method == "GET" ? [] : ["Idempotency-Key: \(UInt64.random(in: 1 ... .max))"]
    let response: HTTPResponse = try Retry.untilAnswered { try target.request(method, body: body, fields: fields) }
    return response.status == 204 ? nil : try response.readJSON(from: target.address, read)
  }
}

/// The settings and figures of groups, for people.
private enum GroupTable {
  static var columns: [String] { ["group", "backlog", "taken", "oldest", "dead", "timeout", "attempts", "trim"] }

  static func row(_ group: JSONValue) -> [String] {
    columns.map { name in
      switch name {
      case "oldest": group["backlog"]?.integer == 0 ? "-" : age(seconds: (group["age_ms"]?.integer ?? 0) / 1000)
      case "trim": group[name]?.boolean == true ? "on" : "off"
      default: group.cell(name)
      }
    }
  }

  private static func age(seconds: Int64) -> String {
    seconds < 120 ? "\(seconds)s" : seconds < 7200 ? "\(seconds / 60)m" : "\(seconds / 3600)h"
  }
}

/// `kvd log groups`: lists the consumer groups of a log.
struct LogGroups: ClientCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "groups", abstract: "List the consumer groups of a log with their backlogs.")
  @Argument(help: "Name of the log.") var log: String
  @Flag(help: "Print one JSON object per line.") var json: Bool = false
  @OptionGroup var connection: NodeOptions

  func execute() throws {
    let target: Target = try Target.log(log, "?groups=true", at: connection.address())
    try Retry.untilAnswered { try target.request("GET") }.readJSON(from: target.address) { document in
      var rows: [[String]] = [GroupTable.columns.map { $0.uppercased() }]
      var groups = document["groups"]?.elements()
      while let group: JSONValue = groups?.next() {
        if json { try StandardOutput.write(group.bytes.string + "\n") } else { rows.append(GroupTable.row(group)) }
      }
      if !json { try StandardOutput.write(alignColumns(rows).map { $0 + "\n" }.joined()) }
    }
  }
}

/// `kvd log group`: shows, creates, changes or deletes a consumer group.
struct LogGroup: ClientCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "group", abstract: "Show, create, change or delete a consumer group.",
    discussion: "Settings that are not specified keep their values.")
  @OptionGroup var options: GroupOptions
  @Flag(help: "Create the group if it does not exist.") var create: Bool = false
  @Option(help: ArgumentHelp("How long a worker holds a message, such as 30s.", valueName: "duration"))
  var timeout: String?
  @Option(help: ArgumentHelp("Deliveries after which a message is a dead letter.", valueName: "n")) var attempts: Int?
  @Option(help: "Whether the log deletes finished messages: on or off.") var trim: String?
  @Option(help: "Where a new group starts: a position, or now. (default: the oldest message)") var from: String?
  @Flag(help: "Delete the group and its dead letters.") var delete: Bool = false
  @OptionGroup var sync: SyncOption

  var json: Bool { options.json }
  private var hasChanges: Bool { create || timeout != nil || attempts != nil || trim != nil }

  func validate() throws {
    if delete, hasChanges { throw ValidationError("--delete cannot be combined with --create or settings.") }
    if from != nil, !create { throw ValidationError("--from requires --create.") }
    if let trim, !["on", "off"].contains(trim) { throw ValidationError("--trim expects on or off, not \"\(trim)\".") }
  }

  func execute() throws {
    if delete {
      try options.request("DELETE", sync: sync.isOn) { _ in () }
      return
    }
    // A group that a typing error created would keep the log from being trimmed.
    var text: String? = create ? nil : try options.request("GET", read: describe)
    if hasChanges { text = try options.request("PUT", body: settings, sync: sync.isOn, read: describe) }
    try StandardOutput.write(text ?? "")
  }

  private var settings: [UInt8] {
    var object: JSONObjectWriter = JSONObjectWriter()
    object.add("attempts", json: (attempts?.description ?? "null").utf8)
    if let timeout { object.add("timeout", timeout) }
    if let trim { object.add("trim", json: "\(trim == "on")".utf8) }
    if let from { object.add("from", from) }
    return object.line()
  }

  private func describe(_ group: JSONValue) -> String {
    json ? group.bytes.string + "\n" : zip(GroupTable.columns, GroupTable.row(group)).map { "\($0): \($1)\n" }.joined()
  }
}

/// `kvd log dead`: prints the dead letters of a group, a line each.
struct LogDead: ClientCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "dead", abstract: "Print the dead letters of a consumer group.")
  @OptionGroup var options: GroupOptions

  var json: Bool { options.json }

  func execute() throws {
    var cursor: Int64? = 0
    while let from: Int64 = cursor {
      cursor = try options.request("GET", "&state=dead&from=\(from)") { page -> Int64? in
        var lines: [UInt8] = []
        var messages = page["messages"]?.elements()
        while let message: JSONValue = messages?.next() { LogTail.append(message, asJSON: json, to: &lines) }
        try StandardOutput.show(lines)
        return page["next"]?.integer
      }
    }
  }
}

/// The arguments of `kvd log requeue` and `kvd log discard`.
struct DeadLetterOptions: ParsableArguments {
  @OptionGroup var group: GroupOptions
  @Option(help: ArgumentHelp("Number of dead letters, oldest first. (default: all)", valueName: "n")) var limit: Int?
  @OptionGroup var sync: SyncOption

  func validate() throws {
    if let limit, limit < 1 { throw ValidationError("--limit must be positive.") }
  }

  /// Sends one request, and returns the number of dead letters that it affected.
  func apply(_ action: String, limit: Int) throws -> Int {
    Int(try group.request("POST", "&op=\(action)&limit=\(limit)", sync: sync.isOn) { $0["count"]?.integer } ?? 0)
  }

  func report(_ count: Int, _ verb: String) throws {
    try StandardOutput.write(group.json ? "{\"count\":\(count)}\n" : "\(counted(count, "dead letter")) \(verb)\n")
  }
}

/// `kvd log requeue`: gives dead letters their attempts again.
struct LogRequeue: ClientCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "requeue", abstract: "Deliver the dead letters of a consumer group again.")
  @OptionGroup var options: DeadLetterOptions

  var json: Bool { options.group.json }

  func execute() throws { try options.report(options.apply("requeue", limit: options.limit ?? .max), "requeued") }
}

/// `kvd log discard`: deletes dead letters.
struct LogDiscard: ClientCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "discard", abstract: "Delete the dead letters of a consumer group.")
  @OptionGroup var options: DeadLetterOptions

  var json: Bool { options.group.json }

  func execute() throws {
    let limit: Int = options.limit ?? .max
    var total: Int = 0
    while total < limit, case let count = try options.apply("discard", limit: limit - total), count > 0 {
      total += count
    }
    try options.report(total, "discarded")
  }
}
