import Glibc
import Reactor

/// What is left of the process's standard input, read as `cat` reads it: from where it stands on, to its end.
package enum StandardInput {
  /// More than any node takes as one value.
  private static var limit: Int { 1 << 30 }

  /// What has come, at least a byte; nothing at the end.
  package static func readSome(atMost limit: Int) throws -> [UInt8] {
    var buffer = [UInt8](repeating: 0, count: limit)
    while true {
      let count = buffer.withUnsafeMutableBytes { read(0, $0.baseAddress!, $0.count) }
      if count >= 0 { return [UInt8](buffer[..<count]) }
      guard mayGoOn(0, Int16(POLLIN)) else { throw failure("cannot read standard input") }
    }
  }

  /// - Throws: `ClientFailure` if it can't be read to its end.
  package static func readAll() throws -> [UInt8] {
    var bytes: [UInt8] = []
    while true {
      let more = try readSome(atMost: 64 << 10)
      if more.isEmpty { return bytes }
      bytes += more
      guard bytes.count <= limit else {
        throw ClientFailure(description: "standard input exceeds the maximum value size.")
      }
    }
  }
}

/// The process's standard output, where a write that fails is a failure of the command.
package enum StandardOutput {
  /// - Parameter isLast: nothing follows; some file systems tell of a failure only then.
  /// - Throws: `ClientFailure` if not everything was written.
  package static func write(_ bytes: [UInt8], isLast: Bool = false) throws {
    var written = 0
    while written < bytes.count {
      let count = bytes.withUnsafeBytes { Glibc.write(1, $0.baseAddress! + written, $0.count - written) }
      if count < 0 {
        guard mayGoOn(1, Int16(POLLOUT)) else { throw failure("cannot write to standard output") }
        continue
      }
      written += count
    }
    if isLast && written > 0 && close(1) != 0 && errno != EINTR { throw failure("cannot write to standard output") }
  }

  /// Writes users' data: unchanged, but on a terminal with control characters escaped, which it would obey.
  package static func show(_ bytes: [UInt8], isLast: Bool = false) throws {
    guard isatty(1) == 1 else { return try write(bytes, isLast: isLast) }
    try write(Array(escapingControlCharacters(String(decoding: bytes, as: UTF8.self)).utf8), isLast: isLast)
  }

  /// Ends the process as a failed write would once the reader of a pipe has gone, even if there is nothing to write.
  package static func exitWithReader() {
    var (status, thread) = (stat(), pthread_t())
    guard fstat(1, &status) == 0, status.st_mode & S_IFMT == S_IFIFO else { return }
    pthread_create(
      &thread, nil,
      { _ in
        var output = pollfd(fd: 1, events: 0, revents: 0)
        while poll(&output, 1, -1) < 0, errno == EINTR {}
        guard output.revents & Int16(POLLERR) != 0 else { return nil }
        raise(SIGPIPE)
        _exit(1)
      }, nil)
  }

  /// Writes text as UTF-8.
  package static func write(_ text: String) throws { try write(Array(text.utf8)) }
}

/// Occupies standard streams that are closed, so that they keep failing and no socket or file takes their place.
func reserveClosedStreams() {
  for descriptor in 0...2 as ClosedRange<Int32> where fcntl(descriptor, F_GETFD) < 0 {
    _ = open("/dev/null", descriptor == 0 ? O_WRONLY : O_RDONLY)
  }
}

/// Replaces control characters other than line ends and tabs with escapes such as `\u001b`.
package func escapingControlCharacters(_ original: String) -> String {
  var text = ""
  for character in original {
    guard !["\n", "\r\n", "\t"].contains(character), let scalar = character.unicodeScalars.first,
      scalar.properties.generalCategory == .control
    else {
      text.append(character)
      continue
    }
    text += (scalar.value < 16 ? "\\u000" : "\\u00") + String(scalar.value, radix: 16)
  }
  return text
}

/// Whether a call on a stream failed only for the moment; waits until it may go on.
private func mayGoOn(_ descriptor: Int32, _ events: Int16) -> Bool {
  if errno == EINTR { return true }
  guard errno == EAGAIN else { return false }
  var wanted = pollfd(fd: descriptor, events: events, revents: 0)
  return poll(&wanted, 1, -1) >= 0 || errno == EINTR
}

private func failure(_ what: String) -> ClientFailure {
  ClientFailure(description: "\(what): \(String(cString: strerror(errno)))")
}
