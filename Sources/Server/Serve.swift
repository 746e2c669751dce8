import ArgumentParser
import Basics
import CommandSupport
import Engine
import Glibc
import Node
import Reactor
import ServerWire

/// `kvd serve`: runs a node until it is told to stop.
struct Serve: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Run a node (the default).",
    discussion: """
      Each option can also be set in the environment (KVD_HTTP, KVD_LOG_LEVEL, …) and in a JSON configuration file. \
      The command line overrides the environment, which overrides the file.
      """)

  @Option(help: "Address for clients. (default: 0.0.0.0:3000)") var http: String?
  @Option(help: "Address for other nodes and the binary protocol. (default: 0.0.0.0:3100)") var peer: String?
  @Option(help: "This node's name. (default: the host's name)") var name: String?
  @Option(help: "Cores to use. (default: all, at most one per 128MiB of memory)") var cores: String?
  @Option(help: "Cores that store data. (default: a third of them, at least 2)") var shards: String?
  @Option(help: "auto: as many threads as the load needs; all: one per core. (default: auto)") var threads: String?
  @Option(help: "auto, io_uring or epoll. (default: auto)") var io: String?
  @Option(help: "Memory for data. (default: 4GiB, or 1/2 to 3/4 of the available memory)") var memory: String?
  @Option(help: "Eviction policy when memory is full: none or lru. (default: none)") var evict: String?
  @Option(help: "Ask the kernel for huge pages: on or off. (default: off)") var hugePages: String?
  @Option(name: .customLong("log-level"), help: "trace, debug, info, notice, warning, error. (default: info)")
  var logLevel: String?
  @Option(help: "Log format: json or text. (default: text)") var log: String?
  @Option(help: "JSON file with these options and limits.") var config: String?
  @Option(help: "Snapshot to load if this node creates a new cluster.") var restore: String?
  @Option(name: .customLong("data-dir"), help: "Directory for the journal, so that data survives stops and crashes.")
  var dataDirectory: String?
  @Option(name: .customLong("snapshot-every"), help: "Interval between backups in --data-dir, or off. (default: 5m)")
  var snapshotEvery: String?
  @Option(name: .customLong("snapshot-keep"), help: "Number of backups to keep in --data-dir. (default: 2)")
  var snapshotKeep: String?
  @OptionGroup var cluster: ClusterFlags
  @OptionGroup var access: AccessFlags
  @OptionGroup var tls: TLSFlags
  @OptionGroup(visibility: .hidden) var foreign: ForeignFlags

  /// What the process ends with after `--exit-when-isolated`.
  static var isolatedExitCode: Int32 { 3 }
  /// What it ends with if it was told to before others had all that it held.
  static var gaveUpExitCode: Int32 { 4 }

  /// Runs the node. Each core calls `makeEndpoints` once.
  func run(makeEndpoints: @escaping @Sendable () -> any EndpointService) throws {
    let settings: ServerSettings
    do {
      settings = try ServerSettings(flags: flags)
    } catch {
      throw ValidationError(error.sentence)
    }
    do {
      let (ending, http, peer) = try Server(settings).run(makeEndpoints: makeEndpoints)
      switch ending {
      case .stopped: break
      case .failed(let reason): throw StorageError(reason)
      case .gaveUp: throw ExitCode(Serve.gaveUpExitCode)
      case .isolated: throw ExitCode(Serve.isolatedExitCode)
      case .restart: try Restart.begin(http: http, peer: peer)
      }
    } catch let code as ExitCode {
      throw code
    } catch {
      report(error, settings)
      throw ExitCode.failure
    }
  }

  /// Says why the node can't start or go on: in the form of the log where a program reads it, else as a command does.
  private func report(_ error: any Error, _ settings: ServerSettings) {
    guard settings.logsJSON else { return writeError("kvd: \(error)\n") }
    LogSink(level: settings.logLevel, isJSON: true).write(.critical, "\(error)", [("from", settings.name)])
  }

  /// What the command line says, by setting.
  var flags: [String: String] {
    let pairs: [(String, String?)] = [
      ("http", http), ("peer", peer), ("name", name), ("cores", cores), ("io", io), ("memory", memory),
      ("evict", evict), ("huge-pages", hugePages), ("log-level", logLevel), ("log", log), ("config", config),
      ("restore", restore), ("data-dir", dataDirectory), ("snapshot-every", snapshotEvery), ("shards", shards),
      ("threads", threads), ("snapshot-keep", snapshotKeep),
    ]
    return (pairs + cluster.pairs + access.pairs + tls.pairs).reduce(into: [:]) { flags, pair in flags[pair.0] = pair.1
    }
  }
}
