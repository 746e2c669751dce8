import Glibc

/// The control groups of this process: of version 2 (one hierarchy), of version 1 (one for each controller), or of
/// both.
///
/// A limit may be set at any level: for a systemd unit, or for a slice or a pod above it. So all groups up to the root
/// count, as far as the process can see them. In a container it sees either its own group as the root, or a path of the
/// host of which only the end exists.
package struct ControlGroups {
  /// The groups of one hierarchy, the process's own first: their folders.
  private struct Hierarchy {
    /// Those of version 1; none of version 2, which has all.
    let controllers: [Substring]
    let folders: [String]
  }

  private let hierarchies: [Hierarchy]
  private let read: (String) -> String?

  /// - Parameters:
  ///   - membership: the text of `/proc/self/cgroup`: lines `id:controllers:path`.
  ///   - mounts: that of `/proc/self/mountinfo` (proc(5)), which says where the hierarchies are.
  ///   - read: gives the text of a group's file; nil where there is none.
  init(membership: String, mounts: String, read: @escaping (String) -> String?) {
    let mounts = mounts.split(separator: "\n").compactMap(Mount.init)
    self.read = read
    hierarchies = membership.split(separator: "\n").compactMap { line in
      let parts = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
      guard parts.count == 3 else { return nil }
      let controllers = parts[1].split(separator: ",")
      guard parts[0] == "0" || !controllers.isEmpty else { return nil }
      return Hierarchy(controllers: controllers, folders: folders(String(parts[2]), controllers, mounts))
    }
  }

  /// Those of this process, now.
  package static func current() -> ControlGroups {
    ControlGroups(
      membership: readText("/proc/self/cgroup") ?? "", mounts: readText("/proc/self/mountinfo") ?? "",
      read: { readText($0) })
  }

  // MARK: Processors

  /// Processor time per time that is granted, the smallest of all levels; nil without a quota (`cpu.max`,
  /// `cpu.cfs_quota_us`).
  package var processorQuota: Double? {
    var quotas: [Double] = []
    for hierarchy in hierarchies {
      for folder in hierarchy.folders {
        if hierarchy.controllers.isEmpty {
          let parts = (read("\(folder)/cpu.max") ?? "").split(whereSeparator: \.isWhitespace)
          if parts.count == 2, let quota = ControlGroups.ratio(parts[0], parts[1]) { quotas.append(quota) }
        } else if hierarchy.controllers.contains("cpu"), let quota = read("\(folder)/cpu.cfs_quota_us"),
          let period = read("\(folder)/cpu.cfs_period_us")
        {
          if let quota = ControlGroups.ratio(quota[...], period[...]) { quotas.append(quota) }
        }
      }
    }
    return quotas.min()
  }

  private static func ratio(_ quota: Substring, _ period: Substring) -> Double? {
    guard let quota = number(quota), let period = number(period) else { return nil }
    return Double(quota) / Double(period)
  }

  /// A positive number with blanks around it; nil for "max", -1 and all else.
  private static func number(_ text: Substring) -> Int? {
    Int(text.filter { !$0.isWhitespace }).flatMap { $0 > 0 ? $0 : nil }
  }

  // MARK: Memory

  /// The least memory that any level permits; nil without a limit. Beyond `memory.max` and `memory.limit_in_bytes` the
  /// kernel ends the process, beyond `memory.high` it slows it down until it hardly moves.
  package var memoryLimit: MemoryBound? {
    var limits: [MemoryBound] = []
    func note(_ file: String) {
      guard let bytes = read(file).flatMap({ ControlGroups.number($0[...]) }) else { return }
      // Version 1 says "no limit" by a number near 2^63.
      if bytes < 1 << 60 { limits.append(MemoryBound(bytes: bytes, source: file)) }
    }
    for hierarchy in hierarchies {
      if hierarchy.controllers.contains("memory") {
        // Of groups above those that a container sees only this tells.
        if let folder = hierarchy.folders.first, let bytes = hierarchicalLimit("\(folder)/memory.stat") {
          limits.append(MemoryBound(bytes: bytes, source: "\(folder)/memory.stat"))
        }
        for folder in hierarchy.folders { note("\(folder)/memory.limit_in_bytes") }
      } else if hierarchy.controllers.isEmpty {
        for folder in hierarchy.folders {
          note("\(folder)/memory.max")
          note("\(folder)/memory.high")
        }
      }
    }
    // Of equal ones the last: a file that is a limit rather than a sum of them.
    return limits.reduce(nil) { least, limit in least.map { $0.bytes < limit.bytes ? $0 : limit } ?? limit }
  }

  private func hierarchicalLimit(_ file: String) -> Int? {
    for line in (read(file) ?? "").split(separator: "\n") where line.hasPrefix("hierarchical_memory_limit ") {
      return ControlGroups.number(line.dropFirst("hierarchical_memory_limit ".count)).flatMap {
        $0 < 1 << 60 ? $0 : nil
      }
    }
    return nil
  }
}

/// How much memory this process may use, and what says so.
package struct MemoryBound: Equatable, Sendable {
  /// How much.
  package let bytes: Int
  /// A control group's file, or "the machine".
  package let source: String

  package init(bytes: Int, source: String) {
    self.bytes = bytes
    self.source = source
  }

  /// The machine's memory or the control groups' limit, whichever is less.
  package static func current() -> MemoryBound {
    let machine = MemoryBound(
      bytes: Int(sysconf(Int32(_SC_PHYS_PAGES))) * Int(sysconf(Int32(_SC_PAGESIZE))), source: "the machine")
    guard let limit = ControlGroups.current().memoryLimit, limit.bytes < machine.bytes else { return machine }
    return limit
  }
}

/// Where a hierarchy of control groups, or a part of it, is mounted.
private struct Mount {
  /// The group whose folder the mount point is.
  let root: String
  let point: String
  /// The options of its file system: of version 1, its controllers among them; nil of version 2.
  let options: [Substring]?

  /// A line of mountinfo: `36 35 98:0 /root /point rw,noatime master:1 - type source options`; nil for all other file
  /// systems.
  init?(_ line: Substring) {
    let words = line.split(separator: " ")
    guard let dash = words.firstIndex(of: "-"), dash >= 6, dash + 1 < words.count else { return nil }
    switch words[dash + 1] {
    case "cgroup2": options = nil
    case "cgroup": options = dash + 3 < words.count ? words[dash + 3].split(separator: ",") : []
    default: return nil
    }
    root = Mount.plain(words[3])
    point = Mount.plain(words[4])
  }

  /// Blanks, tabs, line ends and backslashes are written as three octal digits.
  private static func plain(_ text: Substring) -> String {
    guard text.contains("\\") else { return String(text) }
    var bytes: [UInt8] = []
    var rest = text.utf8[...]
    while let byte = rest.popFirst() {
      let digits = rest.prefix(3)
      if byte == UInt8(ascii: "\\"), digits.count == 3,
        let code = UInt8(String(decoding: digits, as: UTF8.self), radix: 8)
      {
        bytes.append(code)
        rest = rest.dropFirst(3)
      } else {
        bytes.append(byte)
      }
    }
    return String(decoding: bytes, as: UTF8.self)
  }
}

/// The folders of a group and of all above it that can be seen, the group's own first.
private func folders(_ path: String, _ controllers: [Substring], _ mounts: [Mount]) -> [String] {
  let mount = mounts.first { mount in
    mount.options.map { options in controllers.contains { options.contains($0) } } ?? controllers.isEmpty
  }
  var below = path
  if let root = mount?.root, root != "/" {
    // Nothing but the container's own group is there, with the host's path in front of it or without.
    below = path == root ? "" : path.hasPrefix(root + "/") ? String(path.dropFirst(root.count)) : ""
  }
  // A group beside or above the root that this process sees.
  if below.split(separator: "/").contains("..") { below = "" }
  while below.hasSuffix("/") { below.removeLast() }
  var folders: [String] = []
  let points =
    mount.map { [$0.point] }
    ?? (controllers.isEmpty ? ["/sys/fs/cgroup"] : controllers.map { "/sys/fs/cgroup/\($0)" })
  while folders.count < 256 {
    folders += points.map { $0 + below }
    guard let slash = below.lastIndex(of: "/") else { break }
    below = String(below[..<slash])
  }
  return folders
}

/// The text of a file of the kernel's, at most 1 MiB; nil if it can't be read.
func readText(_ path: String) -> String? {
  readFile(path, limit: 1 << 20).map { String(decoding: $0, as: UTF8.self) }
}
