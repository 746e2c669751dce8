/// How much of the engine is part of `Core`.
struct CoreSize: Equatable {
  /// Functions and computed properties.
  var members = 0
  /// Those of them that are not private.
  var exposed = 0
  /// Files that declare or extend `Core`.
  var files = 0
  /// Calls of functions that only later folders (`engineFolders`) define.
  var forwardCalls = 0

  /// The limits may only fall: lower them when `Core` shrinks. New behaviour goes into a type of its own.
  static let limit = CoreSize(members: 410, exposed: 232, files: 40, forwardCalls: 64)
}

/// A function or computed property of `Core`.
private struct Member {
  let path: String
  let folder: Int
  let name: Substring
  let isFunction: Bool
  let isPrivate: Bool
  /// The code after its name.
  var body: String
}

extension Character {
  fileprivate var isIdentifier: Bool { isLetter || isNumber || self == "_" }
}

/// Whether a line opens the declaration of `Core` or an extension of it.
private func opensCore(_ line: Substring) -> Bool {
  guard !line.hasPrefix(" ") else { return false }
  let words = wordsAfterAttributes(of: line).drop { ["package", "private", "fileprivate"].contains($0) }
  return ["extension", "struct"].contains(words.first) && ["Core", "Core:"].contains(words.dropFirst().first)
}

/// The members that a source adds to `Core`; nil if it neither declares nor extends it. Relies on the formatter: the
/// declarations of a type are indented by two spaces.
private func coreMembers(_ path: String, _ text: String) -> [Member]? {
  guard let folder = engineFolder(of: path) else { return nil }
  let keywords: Set<Substring> = ["func", "var", "let", "struct", "enum", "init", "deinit"]
  var members: [Member]?
  var (isInCore, isInMember) = (false, false)
  for line in codeOnly(text).textLines {
    if opensCore(line) {
      (isInCore, members) = (true, members ?? [])
    } else if line.hasPrefix("}") {
      (isInCore, isInMember) = (false, false)
    }
    guard isInCore else { continue }
    let words = line.prefix { $0 == " " }.count == 2 ? wordsAfterAttributes(of: line) : []
    guard let index = words.firstIndex(where: { keywords.contains($0.prefix(while: \.isIdentifier)) }) else {
      if isInMember { members![members!.count - 1].body += "\n" + line }
      continue
    }
    isInMember = words[index] == "func" || (words[index] == "var" && line.contains("{"))
    guard isInMember else { continue }
    let name = words[index + 1].drop { $0 == "`" }.prefix(while: \.isIdentifier)
    members!.append(
      Member(
        path: path, folder: folder, name: name, isFunction: words[index] == "func",
        isPrivate: words[..<index].contains { $0.contains("private") }, body: String(line[name.endIndex...])))
  }
  return members
}

/// The names that code calls directly, on `self` or on `core`, once per call. Closure parameters are left out.
private func calls(in code: String) -> [Substring] {
  let chains = code.split { !$0.isIdentifier && $0 != "." }.filter { code[$0.endIndex...].first == "(" }
  return chains.compactMap { chain in
    let names = chain.split(separator: ".", omittingEmptySubsequences: false)
    guard let name = names.last, ["self", "core", nil].contains(names.dropLast().last) else { return nil }
    return code.contains("\(name): (") ? nil : name
  }
}

/// Measures `Core` in the sources of the engine.
func coreSize(_ sources: [(path: String, text: String)]) -> CoreSize {
  let files = sources.compactMap { coreMembers($0.path, $0.text) }
  let members = files.flatMap { $0 }
  let functions = Dictionary(grouping: members.filter(\.isFunction), by: \.name)
  var size = CoreSize(members: members.count, exposed: members.count { !$0.isPrivate }, files: files.count)
  for caller in members {
    size.forwardCalls += calls(in: caller.body).count { name in
      let visible = functions[name, default: []].filter { !$0.isPrivate || $0.path == caller.path }
      return !visible.isEmpty && visible.allSatisfy { $0.folder > caller.folder }
    }
  }
  return size
}

/// The counts that exceed their limits.
func coreFindings(_ size: CoreSize, limit: CoreSize) -> [Finding] {
  let counts: [(KeyPath<CoreSize, Int>, String)] = [
    (\.members, "functions and computed properties"), (\.exposed, "members that are not private"),
    (\.files, "files"), (\.forwardCalls, "calls into a later folder"),
  ]
  return counts.filter { size[keyPath: $0.0] > limit[keyPath: $0.0] }.map {
    Finding("Sources/Engine", "Core has \(size[keyPath: $0.0]) \($0.1), \(limit[keyPath: $0.0]) are permitted")
  }
}
