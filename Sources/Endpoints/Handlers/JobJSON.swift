import Basics
import Engine
import Wire

// Jobs and their results as workers exchange them over HTTP.
extension JobPage {
  /// The page's job.
  var json: [UInt8] {
    let (sent, current) = (sent!, current)
    let (type, key) = (sent.map, sent.key)
    let isText = [sent, current].allSatisfy { record in record.map(\.value).map { $0.bytes.isUTF8 } ?? true }
    var json = JSONWriter()
    json.object {
      $0.add("ticket", ticket!)
      $0.add("type", utf8: type.bytes)
      $0.add("key", utf8: key.bytes)
      $0.add("body", removes ? nil : sent, isText: isText)
      $0.add("value", current, isText: isText)
      if removes { $0.add("removes", true) }
      if !isText { $0.add("base64", true) }
    }
    return json.finish()
  }
}

extension JSONWriter {
  /// A record's value: JSON as it is, other text as a string, and Base64 if any value of the job isn't text.
  fileprivate mutating func add(_ name: String, _ record: RecordView?, isText: Bool) {
    guard let record else { return add(name, nil) }
    let value = record.value
    guard isText else { return add(name, base64: value.bytes) }
    var text: [UInt8] = []
    _ = MessageJSON.append(record, to: &text)
    add(name, json: text)
  }
}
