import CommandSupport
import Glibc
import Reactor

/// A child process that runs one node of the demo. It ends when this object is released, or when this process dies.
final class DemoProcess {
  private let pid: pid_t
  /// The write end of the child's standard input.
  private let lifeline: Int32
  private var isReaped = false

  init(arguments: [String]) throws(ClientFailure) {
    var ends: [Int32] = [0, 0]
    guard pipe(&ends) == 0 else { throw ClientFailure(description: "cannot start a node: \(describe(errno: errno)).") }
    defer { close(ends[0]) }
    for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
    do { pid = try DemoProcess.spawn(arguments, input: ends[0]) } catch {
      close(ends[1])
      throw error
    }
    lifeline = ends[1]
    // When the write end closes, the kernel sends SIGIO to the pipe's owner, which terminates it (fcntl(2)).
    _ = fcntl(ends[0], F_SETOWN, pid)
    _ = fcntl(ends[0], F_SETFL, O_ASYNC)
  }

  deinit {
    if !isReaped {
      kill(pid, SIGKILL)
      waitpid(pid, nil, 0)
    }
    close(lifeline)
  }

  var hasExited: Bool {
    if !isReaped { isReaped = waitpid(pid, nil, WNOHANG) != 0 }
    return isReaped
  }

  private static func spawn(_ arguments: [String], input: Int32) throws(ClientFailure) -> pid_t {
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    posix_spawn_file_actions_adddup2(&actions, input, 0)
    var attributes = posix_spawnattr_t()
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    var signals = sigset_t()
    sigemptyset(&signals)
    posix_spawnattr_setsigmask(&attributes, &signals)
    sigaddset(&signals, SIGIO)
    posix_spawnattr_setsigdefault(&attributes, &signals)
    posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF))
    var words = arguments.map { strdup($0) } + [nil]
    defer { for word in words { free(word) } }
    var pid: pid_t = 0
    let code = posix_spawn(&pid, "/proc/self/exe", &actions, &attributes, &words, environ)
    guard code == 0 else { throw ClientFailure(description: "cannot start a node: \(describe(errno: code)).") }
    return pid
  }
}

/// A node of the demo, which keeps its name and addresses across restarts.
final class DemoNode {
  let name: String
  let address: NodeAddress
  let peer: String
  /// Nil while the node is down.
  var process: DemoProcess?

  init(name: String, httpPort: UInt16, peerPort: UInt16) {
    self.name = name
    address = NodeAddress(authority: "127.0.0.1:\(httpPort)")
    peer = "127.0.0.1:\(peerPort)"
  }

  var isReady: Bool { (try? address.target("/readyz").request("GET", patience: 1))?.status == 200 }
}

/// Three nodes on the loopback interface.
struct DemoCluster {
  let nodes: [DemoNode]

  private static var names: [String] { ["alpha", "bravo", "charlie"] }

  /// Chooses the ports.
  ///
  /// - Parameter firstPort: the first of three HTTP ports, or 0 for any. If nil, 3000 is used if it is free.
  init(firstPort: UInt16?) throws {
    let count = DemoCluster.names.count
    let any = [UInt16](repeating: 0, count: count)
    let first = firstPort ?? 3000
    let wanted = first == 0 ? any : (0..<count).map { first + UInt16($0) }
    let ports: [UInt16]
    do {
      ports = try FreePorts.find(wanted + any)
    } catch let error where firstPort == nil && error.kind == .addressInUse {
      ports = try FreePorts.find(any + any)
    } catch {
      throw ClientFailure(
        description: "cannot listen on ports \(first) to \(first + 2): \(String(cString: strerror(error.errno))). "
          + "Choose others with --port.")
    }
    nodes = DemoCluster.names.enumerated().map { DemoNode(name: $1, httpPort: ports[$0], peerPort: ports[count + $0]) }
  }

  var running: [DemoNode] { nodes.filter { $0.process != nil } }

  func start(_ node: DemoNode) throws {
    node.process = try DemoProcess(arguments: [
      "kvd", "serve", "--name", node.name, "--http", node.address.authority, "--peer", node.peer,
      "--cluster", "demo-\(getpid())", "--join", nodes.map(\.peer).joined(separator: ","),
      "--expect", "\(nodes.count)", "--cores", "1", "--memory", "256MiB", "--log-level", "critical",
    ])
  }

  /// Removes kvd's variables from the environment. The demo must not use the data directory or tokens of a real node.
  static func clearEnvironment() {
    var names: [String] = []
    var next = environ
    while let line = next.pointee {
      names.append(String(String(cString: line).prefix { $0 != "=" }))
      next += 1
    }
    for name in names where name.hasPrefix("KVD_") || name == "NOTIFY_SOCKET" { unsetenv(name) }
  }
}
