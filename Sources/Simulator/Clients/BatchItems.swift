import KVClientCore

// Responses are searched as bytes: String's generic searches took longer than the engine needs to produce them.

extension HTTPResponse {
  var tag: String? { self["etag"] }

  /// The result of one operation of a batch.
  struct Item {
    var status = 0
    var tag: String?
    var value: String?
  }

  /// The results of a batch: an array of flat objects whose relevant strings contain no escapes.
  static func items(_ body: [UInt8]) -> [Item] {
    body.split(separator: UInt8(ascii: "{")).dropFirst().map { part in
      Item(
        status: part.number(after: #""status":"#) ?? 0, tag: part.string(after: #""etag":""#),
        value: part.string(after: #""value":""#))
    }
  }
}

extension [UInt8] {
  /// The index after the first occurrence of `text`.
  func index(after text: StaticString) -> Int? { self[...].index(after: text) }
}

extension ArraySlice<UInt8> {
  /// The index after the first occurrence of `text`.
  func index(after text: StaticString) -> Int? {
    let (pattern, length) = (text.utf8Start, text.utf8CodeUnitCount)
    return withUnsafeBufferPointer { bytes in
      var start = 0
      while start + length <= bytes.count {
        var matched = 0
        while matched < length, bytes[start + matched] == pattern[matched] { matched += 1 }
        if matched == length { return startIndex + start + length }
        start += 1
      }
      return nil
    }
  }

  /// What lies between the first occurrence of `text` and the next quotation mark.
  func string(after text: StaticString) -> String? {
    index(after: text).map { String(decoding: self[$0...].prefix { $0 != UInt8(ascii: "\"") }, as: UTF8.self) }
  }

  /// The decimal number after the first occurrence of `text`.
  func number(after text: StaticString) -> Int? {
    index(after: text).flatMap { Int(String(decoding: self[$0...].prefix { $0 &- 0x30 < 10 }, as: UTF8.self)) }
  }
}
