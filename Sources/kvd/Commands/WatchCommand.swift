import ArgumentParser
import Glibc
import KVClientCore
import Reactor

/// `kvd watch`: prints the keys of a map, and then its changes.
struct Watch: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Print the keys of a map, and then every change; one JSON object per line.")
  @Argument(help: "The map.") var map: String = "default"
  @Option(help: "Only keys that begin with this.") var prefix: String = ""
  @Flag(help: "Only changes from now on.") var now = false
  @Flag(help: "Only keys, without their values.") var keys = false
  @Option(help: "A node, as host:port. (default: KVD_HTTP, or 127.0.0.1:3000)") var node: String?
  @OptionGroup var token: TokenFlags

  func run() throws {
    var last: String?
    var failures = 0
    while true {
      let (map, prefix) = (Target.encode(map, inQuery: true), Target.encode(prefix, inQuery: true))
      var path = "/v1/watch?map=\(map)&prefix=\(prefix)"
      if now { path += "&from=now" }
      if keys { path += "&values=false" }
      do {
        let target = try Target("http://\(node.map(Target.address) ?? Target.home)\(path)")
        let begun = last
        // Without Accept, a node that isn't ready responds with 503 and its reason instead of an empty stream.
        let fields = last.map { ["Last-Event-ID: \($0)"] } ?? []
        var events = EventStream()
        // Streams say every 15 s that they are alive.
        let response = try target.request("GET", fields: fields, patience: 40) { bytes in
          for event in events.read(bytes) {
            if let id = event.id { last = id }
            try Watch.print(event)
          }
        }
        if response.status != 200 { writeError(String(decoding: response.body, as: UTF8.self)) }
        if response.status != 200 && response.status != 503 { throw ExitCode.failure }
        failures = last == begun ? failures + 1 : 0
      } catch let failure as ExitCode {
        throw failure
      } catch {
        failures += 1
        guard last != nil, failures < Retry.patience else {
          writeError("kvd: \(error)\n")
          throw ExitCode.failure
        }
      }
      // The node ended the stream, or can't be reached: it goes on behind the last mark.
      usleep(1_000_000)
    }
  }

  /// An event's data with its name in front: `{"event":"put","key":…}`.
  private static func print(_ event: EventStream.Event) throws(ExitCode) {
    let rest = event.data.dropFirst()
    let separator = rest.first == UInt8(ascii: "}") ? "" : ","
    do {
      try StandardOutput.show(Array("{\"event\":\"\(event.name)\"\(separator)".utf8) + rest + [UInt8(ascii: "\n")])
    } catch {
      throw .failure
    }
  }
}
