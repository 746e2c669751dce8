import Testing
import Wire

@testable import Engine

@Suite("Encoding an operation for another node")
struct RequestFormTests {
  enum Variant: CaseIterable { case plain, typed, expiring, timeout, concern, synced, idempotent }

  @Test("the short encoding equals the general one", arguments: Variant.allCases, [0, 1, 15, 100, 300])
  func encodings(variant: Variant, valueCount: Int) {
    let text = Array("sessionsuser-1".utf8) + [UInt8](repeating: 7, count: valueCount)
    text.withUnsafeBytes { text in
      let key = KeyRef(map: .init(rebasing: text[..<8]), key: .init(rebasing: text[8..<14]))
      var operation = Engine.Operation(kind: .put, key: key)
      operation.body = .init(rebasing: text[14...])
      if variant != .plain, variant != .typed { operation.expire(after: 30_000) }
      switch variant {
      case .plain, .expiring: break
      case .typed: operation.contentType = RecordContentType(literal: .init(rebasing: text[..<5]))
      case .idempotent:
        operation.options.idempotencyKey = .init(rebasing: text[..<(6 + valueCount % 67)])
        operation.options.keyRate = .busyHost
      case .timeout: operation.options.timeout = 250
      case .concern: operation.options.concern = .all
      case .synced: operation.options.sync = .required
      }
      withUnsafePointer(to: operation) { operation in
        let form = RequestForm(operation)
        var (actual, expected) = ([UInt8](repeating: 0xEE, count: 512), [UInt8](repeating: 0xEE, count: 512))
        actual.withUnsafeMutableBytes { form.write(to: $0.baseAddress!) }
        expected.withUnsafeMutableBytes {
          RequestWriter.write(
            .put, .reply, map: form.map, key: form.key, value: form.value, terms: form.terms, to: $0.baseAddress!)
        }
        #expect(actual == expected)
        #expect(
          form.room == RequestWriter.room(.put, map: form.map, key: form.key, value: valueCount, terms: form.terms))
      }
    }
  }
}
