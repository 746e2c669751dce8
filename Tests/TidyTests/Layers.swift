/// What the targets of the package may import: `Wire <- Engine <- {Simulator, kvd}`, `Wire <- KVClientCore <- KVClient
/// <- Load <- kvd` and `CIOUring <- Reactor <- {simulate, Load, kvd}`.
///
/// A folder of Sources that has no row here is a finding, so that a new target states its place.
let permittedImports: [String: Set<String>] = [
  "CDashboard": [],
  "CIOUring": [],
  "COpenSSL": [],
  "CSodium": [],
  "CXXHash": [],
  "Wire": ["CXXHash"],
  "ServerWire": ["Wire", "CXXHash"],
  "Basics": ["ServerWire", "Wire"],
  "Topology": ["Basics", "ServerWire", "Wire"],
  "ControlPlane": ["Basics", "ServerWire", "Topology", "Wire"],
  "Journal": ["Basics", "ServerWire", "Topology", "Wire"],
  "Engine": ["Basics", "Journal", "ServerWire", "Topology", "Wire", "CXXHash"],
  "Endpoints": ["Basics", "Engine", "ServerWire", "Topology", "Wire"],
  "Node": ["Basics", "ControlPlane", "Journal", "KVClientCore", "ServerWire", "Topology", "Wire"],
  "KVClientCore": ["Wire"],
  "TLS": ["COpenSSL", "KVClientCore", "Wire", "Glibc", "Synchronization"],
  "KVClient": [
    "KVClientCore", "Wire", "Logging", "Metrics", "ServiceLifecycle", "Foundation", "FoundationEssentials", "Glibc",
    "Musl", "Darwin", "Synchronization", "TLS",
  ],
  "CoreStub": ["Topology", "Wire"],
  "Simulator": [
    "Endpoints", "Basics", "ControlPlane", "ServerWire", "Topology", "Wire", "Engine", "KVClientCore", "Node",
    "Journal", "CoreStub",
  ],
  "simulate": [
    "Basics", "ControlPlane", "ServerWire", "Topology", "Engine", "Reactor", "Simulator", "Glibc", "Musl",
    "Synchronization",
  ],
  "Reactor": ["CIOUring", "Glibc", "Musl", "Synchronization"],
  "Load": [
    "KVClient", "KVClientCore", "Reactor", "TLS", "Wire", "Dispatch", "Histogram", "Glibc", "Musl", "Synchronization",
  ],
  "CommandSupport": [
    "ServerWire", "KVClientCore", "Reactor", "TLS", "Wire", "ArgumentParser", "Glibc", "Synchronization",
  ],
  "Commands": [
    "ServerWire", "CommandSupport", "KVClientCore", "Load", "Reactor", "TLS", "Wire", "ArgumentParser", "Glibc",
  ],
  "Server": [
    "Basics", "ControlPlane", "ServerWire", "Topology", "CDashboard", "CSodium", "CommandSupport",
    "Engine", "KVClientCore", "Node", "Reactor", "Journal",
    "Wire", "ArgumentParser", "Logging", "Glibc",
    "Synchronization", "TLS",
  ],
  "DataTools": [
    "Basics", "CommandSupport", "Endpoints", "Engine", "Journal", "Node", "Reactor", "ServerWire", "Topology", "Wire",
    "ArgumentParser", "Glibc",
  ],
  "kvd": ["CommandSupport", "Commands", "DataTools", "Endpoints", "Reactor", "Server", "ArgumentParser"],
]

/// The folders of the engine, in their order, with the members of `Core` that hold their state. A file names only types
/// and state of its own folder and of those before it.
let engineFolders: [(name: String, state: [String])] = [
  ("Access", []), ("Store", []), ("Cluster", []), ("Replication", []), ("Activity", []),
  ("Shard", ["shard"]), ("Connections", ["connections"]), ("Keyspace", ["keyspace"]), ("Replicator", ["replicator"]),
  ("Journaling", ["journal"]),
  ("Operations", ["operations"]), ("HTTP", ["requests", "responses"]), ("Frames", ["frames", "links", "replies"]),
  ("Samples", ["samples"]), ("Tasks", ["endpoints", "tasks"]), ("Core", []),
]

/// The first folder on the path of requests. From here on, folders may extend `Core` with steps of a turn.
let firstFolderWithSteps = engineFolders.firstIndex { $0.name == "Operations" }!

/// The place of the engine's folder that a path belongs to; nil if it has none.
func engineFolder(of path: String) -> Int? {
  engineFolders.firstIndex { path.hasPrefix("Sources/Engine/\($0.name)/") }
}

/// The types that a source declares at its top level, or inside others.
func declaredTypes(in text: String, nested: Bool) -> Set<String> {
  let keywords: Set<Substring> = ["struct", "enum", "class", "protocol", "typealias"]
  var found: Set<String> = []
  for line in codeOnly(text).textLines where line.hasPrefix("  ") == nested {
    let words = line.split(separator: " ")
    guard let place = words.firstIndex(where: { keywords.contains($0) }), place + 1 < words.count,
      words[..<place].allSatisfy({ $0.hasPrefix("@") || $0.allSatisfy(\.isLetter) })
    else { continue }
    found.insert(String(words[place + 1].prefix { $0.isLetter || $0.isNumber || $0 == "_" }))
  }
  return found
}

/// Files of the engine that use a folder behind theirs. Names that also stand for nested types say nothing.
func folderFindings(_ sources: [(path: String, text: String)]) -> [Finding] {
  let sources = sources.filter { $0.path.hasPrefix("Sources/Engine/") }
  var folders: [String: Int] = [:]
  var nested: Set<String> = []
  for (path, text) in sources {
    nested.formUnion(declaredTypes(in: text, nested: true))
    for name in declaredTypes(in: text, nested: false) { folders[name] = engineFolder(of: path) }
  }
  for name in nested { folders[name] = nil }
  folders["Core"] = firstFolderWithSteps
  return sources.flatMap { folderFindings($0.path, codeOnly($0.text), types: folders) }
}

private func folderFindings(_ path: String, _ code: String, types: [String: Int]) -> [Finding] {
  guard let own = engineFolder(of: path) else { return [Finding(path, "its folder isn't among engineFolders")] }
  let extendsCore = code.contains("extension Core {")
  var findings: [Finding] = []
  for (index, line) in code.textLines.enumerated() {
    for chain in line.split(whereSeparator: { !$0.isLetter && !$0.isNumber && $0 != "_" && $0 != "." }) {
      let names = chain.split(separator: ".", omittingEmptySubsequences: false).map(String.init)
      var later = names.filter { types[$0] ?? 0 > own }
      if extendsCore, let member = names.dropLast().first(where: { $0 != "self" && $0 != "core" }),
        engineFolders[(own + 1)...].contains(where: { $0.state.contains(member) })
      {
        later.append(member)
      }
      findings += later.map { Finding(path, index + 1, "\(engineFolders[own].name) may not use \($0)") }
    }
  }
  return findings
}

/// Lines of the engine that name the type `Core`, other than in its own files and in the protocol of its endpoints.
func coreNameFindings(_ path: String, _ text: String) -> [Finding] {
  guard path.hasPrefix("Sources/Engine/"), path.hasSuffix(".swift"),
    !["Sources/Engine/HTTP/Endpoint.swift", "Sources/Engine/Tasks/EndpointService.swift"].contains(path),
    let name = path.split(separator: "/").last, name != "Core.swift", !name.hasPrefix("Core+")
  else { return [] }
  return codeOnly(text).textLines.enumerated().filter { holds($0.element, word: "Core") }.map {
    Finding(path, $0.offset + 1, "only Core.swift, Core+*.swift, Endpoint and EndpointService may name Core")
  }
}

/// Lines of the engine that reach into the replicator's state from outside its folder.
func replicatorStateFindings(_ path: String, _ text: String) -> [Finding] {
  guard path.hasPrefix("Sources/Engine/"), path.hasSuffix(".swift"), !path.hasPrefix("Sources/Engine/Replicator/")
  else { return [] }
  return codeOnly(text).textLines.enumerated().filter { holds($0.element, word: "replicator.state") }.map {
    Finding(path, $0.offset + 1, "only the folder Replicator may name replicator.state")
  }
}

/// The targets that do no system calls, read no clock, draw no random numbers and start no threads.
let pureTargets: Set<String> = [
  "Wire", "ServerWire", "Basics", "Topology", "ControlPlane", "Engine", "Endpoints", "KVClientCore", "Node",
  "Simulator", "Journal", "CoreStub",
]

/// Words of the standard library that would make a pure target impure.
let impureWords = [
  "SystemRandomNumberGenerator", "ContinuousClock", "SuspendingClock", "Task", "CommandLine", "print", "debugPrint",
  "readLine",
]

/// The target a path belongs to: the folder below Sources. The programs in a tutorial are those of its readers.
func target(of path: String) -> String? {
  let parts = path.split(separator: "/")
  return parts.count > 2 && parts[0] == "Sources" && !path.contains(".docc/") ? String(parts[1]) : nil
}

/// The modules that a Swift source imports, with their lines; access levels, attributes and kinds are understood.
func imports(in text: String) -> [(line: Int, module: String)] {
  let kinds: Set<Substring> = ["struct", "class", "enum", "protocol", "typealias", "func", "let", "var"]
  let levels: Set<Substring> = ["public", "package", "internal", "fileprivate", "private"]
  var found: [(line: Int, module: String)] = []
  for (index, line) in codeOnly(text).textLines.enumerated() where holds(line, word: "import") {
    for statement in line.split(separator: ";") {
      var words = statement.split(separator: " ")[...]
      while let first = words.first, first.hasPrefix("@") || levels.contains(first) { words.removeFirst() }
      guard words.first == "import" else { continue }
      words.removeFirst()
      if let first = words.first, kinds.contains(first) { words.removeFirst() }
      if let module = words.first?.split(separator: ".").first { found.append((index + 1, String(module))) }
    }
  }
  return found
}

/// Imports of a Swift source below Sources that its target isn't permitted.
func layerFindings(_ path: String, _ text: String) -> [Finding] {
  guard let target = target(of: path) else { return [] }
  guard let permitted = permittedImports[target] else {
    return [Finding(path, "the target \(target) has no row in permittedImports")]
  }
  return imports(in: text).filter { !permitted.contains($0.module) }.map {
    Finding(path, $0.line, "\(target) may not import \($0.module)")
  }
}

/// Uses of clocks, chance, tasks and standard streams in a pure target.
func purityFindings(_ path: String, _ text: String) -> [Finding] {
  guard let target = target(of: path), pureTargets.contains(target) else { return [] }
  var findings: [Finding] = []
  for (index, line) in codeOnly(text).textLines.enumerated() {
    for word in impureWords where holds(line, word: word) {
      findings.append(Finding(path, index + 1, "\(target) is pure and may not use \(word)"))
    }
    // Chance is an argument: `random(in: range, using: &generator)` passes, `random(in: range)` doesn't.
    if line.contains(".random("), !line.contains("using:") {
      findings.append(Finding(path, index + 1, "\(target) is pure: pass the random generator with using:"))
    }
  }
  return findings
}
