import Basics
import Engine
import Wire

/// `/v1/log-level`: reads the node's log level, or changes it and responds when all cores use the new one.
final class LogLevelTask: HTTPTask, RequestTask {
  private let newLevel: LogLevel?
  /// The cores that the response waits for.
  private var pending: [Int] = []

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    let isChange = request.entry.method == .post
    if isChange { try context.connections.access.checkAllMaps(request.entry.connection, .admin) }
    var level: LogLevel?
    try context.readQuery(request.head, request.bytes) { (context, name, value) throws(Problem) in
      guard isChange, name.equals("level") else {
        throw context.unknownParameter(name, known: isChange ? "level" : "none")
      }
      level = LogLevel.allCases.first { "\($0)".utf8.elementsEqual(value) }
    }
    if isChange, level == nil {
      throw Problem(.invalid, "level must be trace, debug, info, notice, warning, error or critical.")
    }
    newLevel = level
    super.init(request.entry)
  }

  func start(_ context: inout some TaskHost) {
    guard let newLevel else { return respond(&context) }
    context.configuration.logControl?.level = newLevel
    pending = context.responsiveCores
    // A stalled core gets the query too, but nobody waits for it.
    for core in 0..<context.shard.coreCount {
      let result = context.ask(core, CoreQuery(kind: .reloadLogLevel)) {
        pending.contains(core) ? target(element: core, &$0) : .nobody
      }
      if let result { receive(result, element: core, &context) }
    }
  }

  func receive(_ result: OperationResult, element core: Int, _ context: inout some TaskHost) {
    pending.removeAll { $0 == core }
    if pending.isEmpty { respond(&context) }
  }

  private func respond(_ context: inout some TaskHost) {
    let configuration = context.configuration
    var json = JSONWriter()
    json.object {
      $0.add("node", configuration.name)
      $0.add("level", "\(configuration.logControl?.level ?? configuration.logLevel)")
    }
    finish(json.finish(), &context)
  }
}
