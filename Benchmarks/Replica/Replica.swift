import Glibc
import KVClient

/// `replica ADDRESS`: holds a live copy of the map `default`, so that its memory can be measured from outside.
///
/// It prints a line when it is connected, when it has the copy, and with the number of keys. Between these it waits for
/// a line of input.
@main struct Replica {
  static func main() async throws {
    let kv = try await KVClient(join: Array(CommandLine.arguments.dropFirst()))
    pause(after: "connected")
    let live = try await kv.map("default", of: String.self).replica()
    pause(after: "copied")
    print(live.dictionary.count)
  }

  private static func pause(after step: String) {
    print(step)
    fflush(nil)
    _ = readLine()
  }
}
