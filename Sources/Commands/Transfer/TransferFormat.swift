import ArgumentParser

/// The file formats of `kvd export`.
enum TransferFormat: String, CaseIterable, ExpressibleByArgument {
  case jsonl, csv

  /// The format that a file's extension indicates, if any.
  init?(fileName: String) {
    let name = fileName.lowercased()
    if name.hasSuffix(".csv") {
      self = .csv
    } else if name.hasSuffix(".jsonl") || name.hasSuffix(".ndjson") {
      self = .jsonl
    } else {
      return nil
    }
  }
}

/// The file formats of `kvd import`.
enum ImportFormat: String, CaseIterable, ExpressibleByArgument {
  case jsonl, csv, copy, consul, etcd
}

/// A column of a CSV file, or a member of a JSON Lines object.
enum RowField: String, CaseIterable {
  case map, key, value, ttl, type, base64

  /// Ignores case, spaces and punctuation.
  init?(name: String) {
    let word = name.lowercased().filter { $0.isLetter || $0.isNumber }
    self.init(rawValue: word == "contenttype" ? "type" : word == "timetolive" ? "ttl" : word)
  }
}

/// The fields of an input row, unquoted but not validated. The bytes are valid until the next row is read.
struct Row {
  var map, key, value, ttl, type, base64: UnsafeRawBufferPointer?
  /// Whether the value was JSON other than a string.
  var isJSON = false

  subscript(field: RowField) -> UnsafeRawBufferPointer? {
    get {
      switch field {
      case .map: map
      case .key: key
      case .value: value
      case .ttl: ttl
      case .type: type
      case .base64: base64
      }
    }
    set {
      switch field {
      case .map: map = newValue
      case .key: key = newValue
      case .value: value = newValue
      case .ttl: ttl = newValue
      case .type: type = newValue
      case .base64: base64 = newValue
      }
    }
  }
}

/// Why a row cannot be imported.
struct RowError: Error {
  let reason: String

  init(_ reason: String) { self.reason = reason }
}

/// Splits UTF-8 input into rows.
protocol RowParser {
  /// The number of the next line, from 1.
  var line: Int { get }

  /// Passes all complete rows to the importer, and returns the number of bytes consumed.
  ///
  /// - Parameter isLast: the input ends with these bytes, so all of them are consumed.
  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int
}

/// Reusable memory for the decoded fields of one row.
final class RowBuffer {
  private var storage = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: 4096)

  deinit { storage.deallocate() }

  /// Returns space for `count` bytes, and invalidates what was returned before.
  func reserve(_ count: Int) -> UnsafeMutablePointer<UInt8> {
    if count > storage.count {
      storage.deallocate()
      storage = .allocate(capacity: count + count / 4)
    }
    return storage.baseAddress!
  }
}

extension UnsafeRawBufferPointer {
  /// Finds the end of a line, which LF, CRLF or CR terminates, and the start of the next. Nil if it is incomplete.
  func lineEnd(from start: Int, isLast: Bool) -> (end: Int, next: Int)? {
    let feed = offset(of: 10, from: start) ?? count
    let end = part(0..<feed).offset(of: 13, from: start) ?? feed
    if end + 1 < feed { return (end, end + 1) }
    if feed < count { return (end, feed + 1) }
    return isLast ? (end, count) : nil
  }

  var withoutByteOrderMark: UnsafeRawBufferPointer {
    hasPrefix(UnsafeRawBufferPointer(literal: "\u{FEFF}")) ? part(3..<count) : self
  }

  /// The start of the text in quotes, for a message.
  var quoted: String { String(decoding: prefix(60), as: UTF8.self).debugDescription + (count > 60 ? "…" : "") }
}
