import Basics

extension OperationResult {
  /// The JSON that stands for it in the response to a batch.
  package var batchElement: [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("status", status.rawValue)
      if staleness != .none { $0.add("stale", staleness.word.description) }
      guard !status.isError else { return $0.add("detail", utf8: message.bytes) }
      if hasRevision { $0.add("etag", revision) }
      if isInLog || !value.isEmpty { $0.add(storedValue: value.bytes) }
    }
    return json.bytes
  }
}

extension CoreConfiguration {
  /// The response to a batch, given the JSON of each result.
  package func batchResponse(_ elements: [[UInt8]]) -> [UInt8] {
    #if DEBUG
      let elements = mutation == .answersBackwards ? elements.reversed() : elements
    #endif
    var json = JSONWriter()
    json.array { for element in elements { $0.add(json: element) } }
    return json.finish()
  }
}
