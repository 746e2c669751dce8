import ArgumentParser
import CommandSupport
import Glibc
import KVClientCore
import Reactor
import ServerWire

/// `kvd watch`: prints the keys of a map, and then its changes.
struct Watch: ClientCommand {
  static let configuration = CommandConfiguration(
    abstract: "Print the keys of a map and then its changes, as JSON Lines.")
  @Argument(help: ArgumentHelp("Same as --map.", valueName: "map")) var name: String?
  @Option(help: "Map to watch. (default: default)") var map: String?
  @Option(help: "Watch only keys that start with this prefix.") var prefix: String?
  @Flag(help: "Skip the existing keys, and print only changes.") var now = false
  @Flag(help: "Omit the values.") var keys = false
  @Flag(help: "Print errors as JSON too.") var json = false
  @OptionGroup var connection: NodeOptions

  func validate() throws {
    guard name == nil || map == nil else { throw ValidationError("Specify the map either by name or with --map.") }
  }

  func execute() throws {
    let node = try connection.address()
    var path = "/v1/watch?map=" + URLText.encode(name ?? map ?? "default", inQuery: true)
    path += "&prefix=" + URLText.encode(prefix ?? "", inQuery: true)
    if now { path += "&from=now" }
    if keys { path += "&values=false" }
    StandardOutput.exitWithReader()
    var last: String?
    var window = RetryWindow()
    // Streams send a heartbeat every 15 s.
    let timeout = try 15 + (ClientTimeout.configured() ?? ClientTimeout.standard)
    while true {
      do {
        let target = try node.target(path)
        // Without Accept, a node that isn't ready responds with 503 and its reason instead of an empty stream.
        let fields = last.map { ["Last-Event-ID: \($0)"] } ?? []
        var events = EventStream()
        let response = try target.request("GET", fields: fields, patience: timeout) { bytes in
          if !bytes.isEmpty { window = RetryWindow() }
          for event in events.read(bytes) {
            if let id = event.id { last = id }
            try print(event)
          }
        }
        if response.status != 200 { report(response.failure(from: node.authority)) }
        if response.status != 200 && response.status != 503 { throw ExitCode.failure }
        guard window.allowsRetry() else { throw ClientFailure(description: "\(node) is still unavailable.") }
      } catch let failure as ExitCode {
        throw failure
      } catch {
        guard last != nil, window.allowsRetry() else { throw error }
      }
      // The node ended the stream, or can't be reached: it goes on behind the last mark.
      usleep(1_000_000)
    }
  }

  /// An event's data with its name in front: `{"event":"put","key":…}`.
  private func print(_ event: EventStream.Event) throws(ExitCode) {
    let rest = event.data.dropFirst()
    let separator = rest.first == UInt8(ascii: "}") ? "" : ","
    do {
      try StandardOutput.show(Array("{\"event\":\"\(event.name)\"\(separator)".utf8) + rest + [UInt8(ascii: "\n")])
    } catch {
      report(error)
      throw .failure
    }
  }
}
