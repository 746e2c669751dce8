import CIOUring
import Glibc

/// The process's limit on open descriptors, raised as far as possible.
package struct DescriptorLimit: Equatable, Sendable {
  /// What the process may open now.
  package let count: Int
  /// What it could open before.
  package let before: Int

  /// Raises the soft limit (RLIMIT_NOFILE) to the hard limit. A refusal leaves it where it was.
  package static func raise() -> DescriptorLimit {
    var limit = rlimit()
    guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else {
      return DescriptorLimit(count: 1024, before: 1024)
    }
    let before = clamped(limit.rlim_cur)
    limit.rlim_cur = limit.rlim_max
    let raised = setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0
    return DescriptorLimit(count: raised ? clamped(limit.rlim_max) : before, before: before)
  }

  /// "No limit" is a number too large for Int.
  private static func clamped(_ value: rlim_t) -> Int { Int(min(value, rlim_t(Int32.max))) }
}

/// The words of the command line, the program's own name first.
package enum ProgramArguments {
  /// As the kernel gave them, whatever libraries did to the environment since.
  package static var all: [String] {
    var words: [String] = []
    let given = kvd_arguments()
    while let word = given[words.count] { words.append(String(cString: word)) }
    return words
  }

  /// The number of the first argument that isn't UTF-8, and that `all` therefore garbles.
  package static var firstInvalid: Int? {
    all.indices.dropFirst().first { String(validatingCString: kvd_arguments()[$0]!) == nil }
  }
}

/// The mapped pages of the program and its libraries.
package enum ProgramPages {
  /// Unmaps them all. Pages that are still needed are mapped again from the page cache when they are used. Those that
  /// only the start needed, some megabytes, stay unmapped, and the kernel may drop them when memory is short.
  package static func forget() { kvd_unmap_program() }
}

/// The processors this process may use.
package struct Processors: Equatable, Sendable {
  /// The numbers of those its threads may run on (sched_getaffinity).
  package let allowed: [Int]
  /// Processor time per time that its control groups grant, nil without a quota; 1.5 is one and a half processors.
  package let quota: Double?

  /// Threads that make sense: the allowed processors, but no more than the quota rounded up, and at least 1.
  package var usable: Int {
    let byQuota = quota.map { Int($0.rounded(.up)) } ?? allowed.count
    return max(1, min(allowed.count, byQuota))
  }

  /// The processors that this process may run on now.
  package static func current() -> Processors {
    var cpus = [Int32](repeating: 0, count: 8192)
    let count = Int(kvd_allowed_cpus(&cpus, Int32(cpus.count)))
    let allowed = count > 0 ? cpus[..<count].map(Int.init) : [0]
    return Processors(allowed: allowed, quota: ControlGroups.current().processorQuota)
  }

  package init(allowed: [Int], quota: Double?) {
    self.allowed = allowed
    self.quota = quota
  }
}

/// The allocator of the C library.
package enum Heap {
  /// Keeps large responses from staying resident. By default, each thread may retain 64 MiB after they are freed.
  package static func returnBlocks(from bytes: Int) { kvd_return_large_blocks(Int32(bytes)) }

  /// Returns the free pages between allocated blocks to the kernel.
  package static func trim() { kvd_trim_heap() }
}

/// The resident memory of this process; 0 if it is unknown.
package func residentBytesOfProcess() -> Int {
  // Busy cores call this up to 500 times a second, so it makes no string.
  let text: [UInt8] = (readFile("/proc/self/statm", limit: 256) ?? []) + [0]
  let pages: Int = text.withUnsafeBytes { bytes in
    strchr(bytes.baseAddress!.assumingMemoryBound(to: CChar.self), 0x20).map { strtol($0, nil, 10) } ?? 0
  }
  return pages * Int(getpagesize())
}
