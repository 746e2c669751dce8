import Wire

extension RequestEncoder.Template {
  /// An operation of a frame, whole.
  ///
  /// - Parameter digits: where those of a number begin in the key, or behind it.
  init(
    operation: FrameOperation, _ answer: AnswerLevel, key: [UInt8], digits: Int, value: [UInt8] = [],
    options: WriteOptions = WriteOptions()
  ) {
    let bytes = options.withTerms(key) { map, key, terms in
      let room = RequestWriter.room(operation, map: map, key: key, value: value.count, terms: terms)
      return [UInt8](unsafeUninitializedCapacity: room) { memory, count in
        value.withUnsafeBytes {
          RequestWriter.write(
            operation, answer, map: map, key: key, value: $0, terms: terms, to: memory.baseAddress!)
        }
        count = room
      }
    }
    self.init(bytes, digits: options.recordStart + RecordLayout.headerCount + digits)
  }

  /// A message for the log `load`, whole: what differs between two of them is its beginning.
  init(append plan: LoadPlan, _ value: [UInt8], options: WriteOptions) {
    let rest = String(decoding: value.dropFirst(RequestEncoder.keyDigits), as: UTF8.self)
    switch plan.wire {
    case .http:
      let head = plan.request("POST", "v1/logs/load" + plan.writeQuery(after: "")).head(bodyCount: value.count)
      self.init(String(decoding: head, as: UTF8.self), rest)
    case .resp:
      self.init("*5\r\n$4\r\nXADD\r\n$4\r\nload\r\n$1\r\n*\r\n$4\r\ndata\r\n$\(value.count)\r\n", rest + "\r\n")
    case .memcached: preconditionFailure("memcached has no logs")
    case .nats:
      // Each connection has an inbox of its own, named by the digits: the acknowledgement goes there.
      self.init("PUB load _INBOX.", " \(value.count)\r\n" + String(decoding: value, as: UTF8.self) + "\r\n")
    case .binary:
      let key = Array("load".utf8)
      self.init(operation: .appendMessage, plan.answer, key: key, digits: key.count, value: value, options: options)
    }
  }

  /// The part of a put with a long value that precedes the value.
  init(longPut answer: AnswerLevel, key: [UInt8], digits: Int, value: [UInt8], options: WriteOptions) {
    let bytes = options.withTerms(key) { map, key, terms in
      let room = RequestWriter.longCount(map: 0, key: key.count, terms: terms)
      return [UInt8](unsafeUninitializedCapacity: room) { memory, count in
        // Each has another key, and is sealed when that is there.
        count = RequestWriter.writeLong(
          .put, answer, map: map, key: key, value: value.count, hash: 0, terms: terms, to: memory.baseAddress!)
      }
    }
    self.init(bytes, digits: options.recordStart + RecordLayout.headerCount + digits)
  }
}

/// The conditions that each write of the binary protocol has.
struct WriteOptions {
  /// Empty for none.
  var idempotencyKey: [UInt8] = []
  var syncs = false

  /// Where the record begins in an operation.
  var recordStart: Int {
    OperationLayout.headCount + (idempotencyKey.isEmpty ? 0 : FrameLayout.padded(2 + idempotencyKey.count))
      + (syncs ? FrameConcern.count : 0)
  }

  fileprivate func withTerms(
    _ key: [UInt8], _ body: (_ map: UnsafeRawBufferPointer, _ key: UnsafeRawBufferPointer, OperationTerms) -> [UInt8]
  ) -> [UInt8] {
    key.withUnsafeBytes { key in
      idempotencyKey.withUnsafeBytes { idempotencyKey in
        var terms = OperationTerms()
        terms.idempotencyKey = idempotencyKey
        if syncs { terms.concern = FrameConcern(sync: .required) }
        return body(UnsafeRawBufferPointer(start: nil, count: 0), key, terms)
      }
    }
  }
}
