package import Wire

/// A request that a worker serves: how it is asked for, read and finished.
package struct ClientJob: Sendable {
  /// By which it is finished.
  package let ticket: Revision
  /// The key that it is about.
  package let key: [UInt8]
  /// What was sent; of a write that is to be checked, the value that it brings.
  package let body: [UInt8]
  /// Whether it is such a write, and removes the key.
  package let removes: Bool
  /// The key's value; nil if it has none.
  package let value: [UInt8]?

  /// Milliseconds that a worker waits for a job, before it asks again.
  package static var patience: UInt32 { 10_000 }

  /// What a worker asks its node.
  package static func question(map: [UInt8], type: String) throws(ClientFailure) -> ClientOperation {
    var terms = ClientTerms()
    terms.range = FrameRange(count: 1)
    terms.concern = FrameConcern(timeout: patience)
    return try ClientOperation(.takeJob, map: map, key: Array(type.utf8), terms: terms)
  }

  /// Reads the answer; nil if there was nothing to do.
  package init?(_ answer: ClientAnswer) {
    let job = answer.bytes.withUnsafeBytes { bytes -> ClientJob? in
      guard let page = JobPage(bytes), let ticket = page.ticket, let sent = page.sent else { return nil }
      return ClientJob(
        ticket: ticket, key: [UInt8](sent.key), body: [UInt8](sent.value), removes: page.removes,
        value: page.current.map { [UInt8]($0.value) })
    }
    guard let job else { return nil }
    self = job
  }

  private init(ticket: Revision, key: [UInt8], body: [UInt8], removes: Bool, value: [UInt8]?) {
    (self.ticket, self.key, self.body, self.removes, self.value) = (ticket, key, body, removes, value)
  }

  /// A value with the code of its content type.
  package typealias Content = (bytes: [UInt8], contentType: UInt8)

  /// What the worker's node is told, as the value of `finishJob`.
  ///
  /// - Parameters:
  ///   - status: for the sender: 200, an error, or 0 to give the job back.
  ///   - value: the key's new one, if `change` says that it gets one.
  ///   - timeToLive: of that, in milliseconds; 0 for as long as its map says.
  package static func answer(
    status: UInt16, reply: Content, change: JobChange = .none, value: Content = ([], 0), timeToLive: UInt64 = 0
  ) -> [UInt8] {
    reply.bytes.withUnsafeBytes { replyBytes in
      value.bytes.withUnsafeBytes { valueBytes in
        JobAnswer.bytes(
          status: status, reply: replyBytes, RecordContentType(code: reply.contentType), change: change,
          value: valueBytes, RecordContentType(code: value.contentType), timeToLive: timeToLive)
      }
    }
  }
}
