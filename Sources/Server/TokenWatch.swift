import Basics
import CommandSupport
import Glibc
import Reactor
import Wire

/// Reads the file of `--token-file` again and again, on a thread of its own, and hands new tokens to the cores.
///
/// The path is opened anew each time, since Kubernetes replaces a link on the way to the file. What is being written
/// isn't taken: the file must be the same twice.
struct TokenWatch {
  private let shared: SharedState
  private let path: String
  /// What is in force, and what was found last.
  private var current: [UInt8]
  private var found: [UInt8]
  private var isMissing = false

  /// Microseconds between two looks.
  private static var interval: UInt32 { 500_000 }

  /// Starts the thread, if there is a file; it ends with the process.
  static func start(_ shared: SharedState) throws {
    guard let path = shared.settings.access.tokenFile else { return }
    let thread = try Thread.start(name: "kvd-tokens") {
      var watch = TokenWatch(shared, path)
      while true {
        usleep(TokenWatch.interval)
        watch.look()
      }
    }
    thread.detach()
  }

  private init(_ shared: SharedState, _ path: String) {
    self.shared = shared
    self.path = path
    current = shared.settings.access.content
    found = current
  }

  private mutating func look() {
    guard let content = readFile(path, limit: TokenFile.maximumCount + 1) else {
      if !isMissing { tell(.error, "--token-file can't be read; the previous tokens remain in effect") }
      isMissing = true
      return
    }
    isMissing = false
    guard Self.areEqual(content, found) else {
      found = content
      return
    }
    guard !Self.areEqual(content, current) else { return }
    current = content
    do throws(SettingError) {
      shared.publish(try shared.settings.access.table(content))
      tell(.notice, "--token-file was reloaded")
    } catch {
      tell(.error, "the new --token-file is invalid; the previous tokens remain in effect: \(error.sentence)")
    }
  }

  /// `==` would compare byte by byte.
  private static func areEqual(_ one: [UInt8], _ other: [UInt8]) -> Bool {
    one.count == other.count && memcmp(one, other, one.count) == 0
  }

  private func tell(_ level: LogLevel, _ message: String) {
    shared.log.write(level, message, [("type", "ACCESS"), ("file", path)])
  }
}
