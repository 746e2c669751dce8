import Glibc
import Testing

@testable import Server

@Suite struct SystemFileTests {
  @Test(
    "appends of any size that fill whole blocks are read back, followed only by zeros",
    arguments: ["/var/tmp", "/dev/shm"])
  func appends(folder: String) throws {
    let path = "\(folder)/kvd-file-\(getpid())"
    let file = try SystemFile(path, create: true)
    defer { unlink(path) }
    var expected: [UInt8] = []
    for (round, sizes) in [[8, 4088], [4096], [], [5000, 3192], [1 << 20], [3 << 20, 24, 4072], [4096]].enumerated() {
      for size in sizes {
        let bytes = [UInt8](repeating: UInt8(round + 1), count: size)
        try file.append(bytes)
        expected += bytes
      }
      try file.sync()
      let reader = try SystemFile(path, create: false)
      var found = [UInt8](repeating: 0xFF, count: reader.length)
      try found.withUnsafeMutableBytes { try reader.read(into: $0, at: 0) }
      let isEqual =
        found == expected + [UInt8](repeating: 0, count: min(max(0, found.count - expected.count), 64 << 10))
      #expect(isEqual, "round \(round)")
    }
  }
}
