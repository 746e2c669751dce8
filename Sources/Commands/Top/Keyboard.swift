import Glibc

/// Reads single keys from the terminal while a live view waits for its next refresh.
enum Keyboard {
  /// Waits for so long, and returns early with true if `q` is pressed.
  ///
  /// The terminal's mode changes only during the call. Ctrl-C and Ctrl-Z take effect once it is restored.
  static func waitForQuit(milliseconds: Int32) -> Bool {
    var saved: termios = termios()
    guard tcgetpgrp(0) == getpgrp() || tcgetpgrp(0) < 0, tcgetattr(0, &saved) == 0 else {
      usleep(UInt32(milliseconds) * 1000)
      return false
    }
    var raw: termios = saved
    raw.c_lflag &= ~tcflag_t(ICANON | ECHO | ISIG)
    tcsetattr(0, TCSANOW, &raw)
    var input: pollfd = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
    var keys: [UInt8] = Array(repeating: 0, count: 64)
    let isClosed: Bool = poll(&input, 1, milliseconds) > 0 && read(0, &keys, keys.count) <= 0
    tcsetattr(0, TCSANOW, &saved)
    if keys.contains(0x03) { raise(SIGINT) }
    if keys.contains(0x1A) { raise(SIGTSTP) }
    return isClosed || keys.contains(UInt8(ascii: "q"))
  }
}
