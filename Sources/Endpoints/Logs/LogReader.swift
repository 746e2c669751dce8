import Basics
import Engine
import Wire

/// Identifies one life of a log. Positions of different generations are unrelated.
struct LogGeneration: Equatable {
  /// Changes with the cluster, and when the log's partition has lost records.
  let life: UInt32
  /// Changes when the log is removed or replaced: see `LogSettings.base`.
  let base: UInt64
}

/// The last position that a reader has seen, and in which generation: `POSITION-LIFE-BASE`.
struct LogCursor: Equatable, CustomStringConvertible {
  let position: UInt64
  let generation: LogGeneration

  var description: String { "\(position)-\(generation.life)-\(generation.base)" }
}

extension LogCursor {
  init?(_ text: UnsafeRawBufferPointer) {
    let parts = String(decoding: text, as: UTF8.self).split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 3, let position = UInt64(parts[0]), position <= Int64.max, let life = UInt32(parts[1]),
      let base = UInt64(parts[2])
    else { return nil }
    self.init(position: position, generation: LogGeneration(life: life, base: base))
  }
}

/// Where an HTTP client is in a log, across the reads that one request takes. It notices when the log has started
/// again or has dropped messages, so that the client can be told.
struct LogReader {
  /// Who is asked.
  enum Source {
    case owner
    /// The owner, or this node's copy if the cluster can't provide one.
    case ownerOrCopy
    case copy
    /// The copy, because the owner could not be asked.
    case fallback
  }

  /// What to do with a page.
  enum Verdict {
    case show
    /// Discard it, and read `range` again.
    case readAgain
    /// This node's copy can't tell what the client asks.
    case refuse
  }

  /// `from` is 0 for the oldest message that is kept, and `.max` for the next one that is appended.
  var range = FrameRange(from: 0, count: 100, bytes: UInt32(MessagePage.maximumBytes))
  var source = Source.ownerOrCopy
  /// Milliseconds that the client waits for a message.
  var timeout: UInt64 = 0
  /// `ids=cursor`: the events of messages have cursors as their ids, instead of positions.
  var hasCursorIDs = false
  /// After how many more messages a stream ends.
  var remaining = UInt64.max
  /// Nil until the client has named a cursor or was shown a page.
  private var generation: LogGeneration?
  /// Whether the client says that it has seen the message before `range.from`, without naming a generation.
  private var hasSeenPrevious = false
  /// Whether the next read returns at once: its page tells where the log stands.
  private var isProbing = false
  private var isStream = false
  /// Whether the stream's last page was of a log without any message so far.
  private var wasEmpty: Bool = false
  /// How many of the last messages are wanted, until the end of the log is known.
  private var tail: UInt64?
  /// Whether the client is yet to hear that the log has started again.
  private(set) var isReset = false

  /// Whether a page has a cursor: the client has asked for one, or has sent one.
  var wantsCursor: Bool { hasCursorIDs || generation != nil }

  /// Whether it has to find the end of the log before it can read.
  var readsTail: Bool { tail != nil }

  /// Milliseconds that the next read may wait.
  var wait: UInt64 { isProbing || readsCopy || tail != nil ? 0 : timeout }
  var readsCopy: Bool { source == .copy || source == .fallback }

  /// Starts at `now`, at a position, so many messages before the end, or behind a cursor.
  mutating func start(from text: UnsafeRawBufferPointer) throws(Problem) {
    if text.equals("now") {
      range.from = .max
    } else if let position = text.asInteger, position >= 0 {
      range.from = UInt64(position)
    } else if let position = text.asInteger {
      (range.from, tail) = (UInt64(Int64.max), position.magnitude)
    } else if let cursor = LogCursor(text) {
      (range.from, generation, isProbing) = (cursor.position + 1, cursor.generation, true)
    } else {
      throw Problem(
        .invalid, "from must be a position of at least 1, a count from the end such as -50, a cursor, or now.")
    }
  }

  /// Makes it the reader of an event stream, which continues behind the client's last event if there is one.
  mutating func follow(after lastEvent: UnsafeRawBufferPointer?) throws(Problem) {
    (isStream, isProbing) = (true, true)
    range.count = UInt32(min(UInt64(MessagePage.maximumCount), remaining))
    guard let lastEvent else { return }
    tail = nil
    if let position = Text.parseSigned(lastEvent.bytes), position >= 0 {
      (range.from, generation, hasSeenPrevious) = (UInt64(position) + 1, nil, true)
    } else if let cursor = LogCursor(lastEvent) {
      (range.from, generation) = (cursor.position + 1, cursor.generation)
    } else {
      throw Problem(.invalid, "Last-Event-ID must be the id of an event of this log.")
    }
  }

  /// Decides about the page that the last read returned.
  mutating func review(_ page: LogPage) -> Verdict {
    if let count: UInt64 = tail.take() {
      range.from = max(page.first, page.last + 1 - min(page.last, count))
      return .readAgain
    }
    // An empty log may get its base only with the first message.
    if range.from == 1 || wasEmpty, generation?.life == page.generation.life { generation = page.generation }
    // A deleted log that was freed has the base 0 again.
    let isFreed: Bool = page.last == 0 && page.generation.base == 0 && range.from > 1 && !wasEmpty
    let isOtherLog =
      generation.map { $0 != page.generation || isFreed } ?? (hasSeenPrevious && range.from - 1 > page.last)
    // A copy may be behind, and nothing wakes those who wait for it.
    if source == .fallback, isOtherLog || page.count == 0 && timeout > 0 { return .refuse }
    if source == .copy, isOtherLog {
      source = .owner
      return .readAgain
    }
    if isOtherLog {
      (range.from, generation, hasSeenPrevious, isProbing, isReset) = (0, page.generation, false, true, true)
      return .readAgain
    }
    guard isProbing, !isStream, !isReset, page.count == 0, timeout > 0 else { return .show }
    isProbing = false
    return .readAgain
  }

  /// Turns to this node's copy after the owner could not be asked. Returns false if that isn't permitted.
  mutating func fallBack() -> Bool {
    guard source == .ownerOrCopy else { return false }
    source = .fallback
    return true
  }

  /// The events of a page that is to be shown. The next read continues behind it.
  ///
  /// - Parameter marksPositions: marks and resets have plain positions as ids.
  mutating func events(of page: LogPage, marksPositions: Bool, largeValue: (RecordView) -> LargeValue) -> EventText {
    var text = EventText()
    let id = { (cursor: LogCursor) in marksPositions ? String(cursor.position) : cursor.description }
    if isReset {
      let start = LogCursor(position: page.first - 1, generation: page.generation)
      text.bytes += "event: reset\nid: \(id(start))\ndata: {}\n\n".utf8
    } else if range.from != 0, range.from < page.first {
      text.bytes += "event: gap\ndata: {\"from\":\(range.from),\"to\":\(page.first - 1)}\n\n".utf8
    }
    page.appendEvents(to: &text, hasCursorIDs: hasCursorIDs, largeValue: largeValue)
    if page.count > 0 ? !hasCursorIDs : isProbing || !text.isEmpty {
      // Without data it sets a browser's last event id, and nothing else.
      text.bytes += "event: mark\nid: \(id(page.cursor))\n\n".utf8
    }
    (range.from, generation, hasSeenPrevious, isProbing, isReset) = (page.next, page.generation, false, false, false)
    wasEmpty = page.last == 0
    remaining -= min(remaining, UInt64(page.count))
    range.count = UInt32(min(UInt64(range.count), remaining))
    return text.isEmpty ? .heartbeat : text
  }
}
