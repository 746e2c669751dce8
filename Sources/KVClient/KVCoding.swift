import KVClientCore
import Wire

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// How values are stored: bytes and text as they are, all other types as JSON.
enum KVCoding {
  /// The bytes of a value, and the code of their content type.
  static func encode<Value: Encodable>(_ value: Value, _ coder: any KVCoder) throws -> (
    bytes: [UInt8], contentType: UInt8
  ) {
    // Types are compared, since a cast that fails takes longer than all the rest.
    if Value.self == String.self { return (Array((value as! String).utf8), ContentType.plainText) }
    if Value.self == [UInt8].self { return (value as! [UInt8], 0) }
    if Value.self == Data.self { return (Array(value as! Data), 0) }
    return (try coder.encode(value), ContentType.json)
  }

  /// The keys of values, the bytes of each, and the code of their content type.
  static func encode<Value: Encodable>(
    _ values: [String: Value], _ coder: any KVCoder
  ) throws -> (keys: [String], bytes: [[UInt8]], contentType: UInt8) {
    // A dictionary of a known type is read several times as fast.
    if Value.self == [UInt8].self {
      let values = values as Any as! [String: [UInt8]]
      return (Array(values.keys), Array(values.values), 0)
    }
    var (bytes, contentType): ([[UInt8]], UInt8) = ([], 0)
    bytes.reserveCapacity(values.count)
    for value in values.values {
      let encoded = try encode(value, coder)
      bytes.append(encoded.bytes)
      contentType = encoded.contentType
    }
    return (Array(values.keys), bytes, contentType)
  }

  /// The value as JSON, whatever its type.
  static func json<Value: Encodable>(_ value: Value) throws -> [UInt8] { Array(try JSONEncoder().encode(value)) }

  /// The opposite of `encode`.
  static func decode<Value: Decodable>(_ bytes: [UInt8], as type: Value.Type, _ coder: any KVCoder) throws -> Value {
    if type == String.self { return String(decoding: bytes, as: UTF8.self) as! Value }
    if type == [UInt8].self { return bytes as! Value }
    if type == Data.self { return Data(bytes) as! Value }
    return try coder.decode(type, from: bytes)
  }

  /// Whether values of a type are stored as they are, so that decoding can't fail.
  static func isRaw<Value>(_ type: Value.Type) -> Bool {
    type == String.self || type == [UInt8].self || type == Data.self
  }

  /// By operation, the value that it has read; nil if its key has none.
  ///
  /// - Parameter others: the answers that `results` has apart.
  static func decode<Value: Decodable>(
    _ results: ClientResults, _ others: [Int: ClientAnswer], as type: Value.Type, _ decoder: ValueDecoder,
    key: (Int) -> String
  ) throws -> [Value?] {
    // An array of a known type is made several times as fast.
    if type == [UInt8].self { return collect(results, others) { [UInt8]($1) } as Any as! [Value?] }
    if type == String.self {
      return collect(results, others) { String(decoding: $1, as: UTF8.self) } as Any as! [Value?]
    }
    return try collect(results, others) { index, bytes in try decoder.decode([UInt8](bytes), key: key(index)) as Value }
  }

  @inline(__always)
  private static func collect<Value>(
    _ results: ClientResults, _ others: [Int: ClientAnswer], _ decode: (Int, UnsafeRawBufferPointer) throws -> Value
  ) rethrows -> [Value?] {
    var values = [Value?](repeating: nil, count: results.count)
    try results.forEachValue { place, bytes in values[place] = .some(try decode(place, bytes)) }
    for (place, answer) in others where answer.status != 404 {
      values[place] = .some(try answer.bytes.withUnsafeBytes { try decode(place, $0) })
    }
    return values
  }

  /// The values that there are, by their keys.
  @_specialize(where Value == [UInt8]) @_specialize(where Value == String)
  static func dictionary<Value>(_ keys: [String], _ values: [Value?]) -> [String: Value] {
    var dictionary = [String: Value](minimumCapacity: keys.count)
    for case (let key, let value?) in zip(keys, values) { dictionary.updateValue(value, forKey: key) }
    return dictionary
  }

  /// Reads JSON.
  static func json<Value: Decodable>(_ bytes: [UInt8], as type: Value.Type) throws -> Value {
    try JSONDecoder().decode(type, from: Data(bytes))
  }
}
