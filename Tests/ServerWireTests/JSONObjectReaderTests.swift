import ServerWire
import Testing
import Wire

@Suite struct JSONObjectReaderTests {
  /// The names and values of each object; nil if the text is refused. The first two values are read by pattern
  /// where possible.
  private func read(_ text: UnsafeRawBufferPointer) -> [[[UInt8]]]? {
    guard var reader = JSONObjectReader(text) else { return nil }
    var objects: [[[UInt8]]] = []
    var pattern: JSONObjectReader.Pattern?
    do {
      while try reader.nextObject() {
        if let pattern, let (first, second) = reader.members(matching: pattern) {
          var object = objects[objects.count - 1]
          object[1] = [0x22] + first + [0x22]
          if let second { object[3] = [0x22] + second + [0x22] }
          objects.append(object)
          continue
        }
        objects.append([])
        var strings: [UnsafeRawBufferPointer?] = []
        while let (name, value) = try reader.nextMember() {
          objects[objects.count - 1] += [[UInt8](name.bytes), [UInt8](value.bytes)]
          strings.append(value.isPlainString ? value.contents : nil)
        }
        strings += [nil, nil]
        pattern = strings[0].flatMap { reader.pattern(around: $0, strings[1]) }
      }
    } catch { return nil }
    return objects
  }

  private func expected(_ text: UnsafeRawBufferPointer) -> [[[UInt8]]]? {
    guard let array = try? JSONValue(validating: text), array.kind == .array else { return nil }
    var (elements, objects) = (array.elements(), [[[UInt8]]]())
    while let element = elements.next() {
      guard element.kind == .object else { return nil }
      var members = element.members()
      objects.append([])
      while let member = members.next() {
        objects[objects.count - 1] += [[UInt8](member.name.bytes), [UInt8](member.value.bytes)]
      }
    }
    return objects
  }

  @Test(
    "it agrees with the validator on a text and on every change of one byte",
    arguments: [
      #" [{"a":"b" , "c":""},{}, {"d":"e"}] "#, #"[{"a":"\n","é":[1,{"b":null}]},{"c":-1}]"#, "[]",
      #"[{"a":"b","c":"d","e":1},{"a":"","c":"fg","e":1},{"a":"h"},{"a":"ij"}]"#,
    ])
  func agreement(sample: String) {
    let bytes = Array(sample.utf8)
    #expect(bytes.withUnsafeBytes(read) != nil)
    for position in 0...bytes.count {
      let (front, back) = (Array(bytes[..<position]), Array(bytes[position...]))
      var texts = [front, front + back.dropFirst()]
      for byte in Array(#"[]{}",:\ 1"#.utf8) + [0, 0x0A, 0xFF] {
        texts.append(front + [byte] + back)
        texts.append(front + [byte] + back.dropFirst())
      }
      for text in texts {
        #expect(text.withUnsafeBytes { read($0) == expected($0) }, "\(String(decoding: text, as: UTF8.self))")
      }
    }
  }
}
