import Basics
import Wire

/// The saved result of an append with an idempotency key: the value of a record that precedes the messages.
struct AppendResult {
  let fingerprint: UInt64
  /// The stored position of the first message, which includes the log's base.
  let first: UInt64
  let count: UInt64

  init(_ fingerprint: UInt64, _ first: UInt64, _ count: Int) {
    self.fingerprint = fingerprint
    self.first = first
    self.count = UInt64(count)
  }
}

/// The part of an append's result that the log can't supply once the messages are gone.
///
/// It is stored as the record's content type, as in `17 492-244694400-20`. Nodes before 0.4.0 replicate and restore
/// that field unchanged, but would ignore a longer value and append the messages again.
struct AppendReceipt {
  /// The position that the client was given. Deleting the log changes its base, so it can't be derived later.
  let position: UInt64
  /// The original revision of the result's record. A restore assigns a new one.
  let revision: Revision

  init(position: UInt64, revision: Revision) {
    self.position = position
    self.revision = revision
  }

  /// Returns nil for a result that was saved before 0.4.0.
  init?(of record: RecordView) {
    let type = record.contentType
    guard let text = type.literal?.assumingMemoryBound(to: UInt8.self) else { return nil }
    let count = Int(type.literalCount)
    guard let space = (0..<count).first(where: { text[$0] == UInt8(ascii: " ") }),
      let position = Text.parseDecimal(text, space, maximum: 1 << 49), position > 0,
      let revision = Text.parseRevision(text + space + 1, count - space - 1)
    else { return nil }
    self.init(position: position, revision: revision)
  }

  func contentType(_ scratch: inout Scratch) -> RecordContentType {
    let text = scratch.take(Text.maximumDecimal + Text.maximumRevision + 32).assumingMemoryBound(to: UInt8.self)
    var count = Text.writeDecimal(position, to: text)
    count += Text.write(" ", to: text + count)
    count += Text.writeRevision(revision, to: text + count)
    return RecordContentType(literal: UnsafeRawBufferPointer(start: text, count: count))
  }
}

extension Problem {
  package static var appendPositionUnknown: Problem {
    Problem(.conflict, "This append was already applied, and the log was deleted afterwards. Its position is unknown.")
  }
}
