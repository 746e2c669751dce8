import KVClientCore
import Wire

/// The pending writes of an atomic batch on the in-memory node. Each key is written once, with its final state.
private struct MemoryBatch {
  struct Write {
    var item: MemoryData.Item
    /// The index of the last operation that changed the key.
    var lastChange: Int
    /// Nil if nothing is written, because the batch both created and removed the key.
    var revision: Revision?
  }

  var writes: [MemoryData.Name: Write] = [:]
  /// The keys of `writes`, in the order of their first change.
  var order: [MemoryData.Name] = []
  /// For each operation: its key, its response, and whether the batch had changed the key by then.
  var steps: [(name: MemoryData.Name, answer: ClientAnswer, hasValue: Bool, isChanged: Bool)] = []

  /// The results as JSON. Intermediate states of a key have no revision.
  var results: [UInt8] {
    let parts = steps.enumerated().map { index, step -> [UInt8] in
      var answer = step.answer
      if step.isChanged, let write = writes[step.name] {
        answer.revision = index >= write.lastChange ? write.revision : nil
      }
      return Self.result(answer, hasValue: step.hasValue)
    }
    return Array("[".utf8) + parts.joined(separator: ",".utf8) + "]\n".utf8
  }

  /// One result in the format of a real node, so that it has the same size.
  private static func result(_ answer: ClientAnswer, hasValue: Bool) -> [UInt8] {
    var text = Array(#"{"status":\#(answer.status)"#.utf8)
    guard !answer.isFailure else { return text + #","detail":"\#(answer.sentence)"}"#.utf8 }
    if let revision = answer.revision { text += #","etag":"\#(KVRevision(revision))""#.utf8 }
    if hasValue, String(validating: answer.bytes, as: UTF8.self) != nil {
      text += #","value":"#.utf8
      answer.bytes.withUnsafeBytes { appendJSONString($0, to: &text) }
    } else if hasValue {
      text += #","value":""#.utf8
      answer.bytes.withUnsafeBytes { Base64.append($0, to: &text) }
      text += #"","base64":true"#.utf8
    }
    return text + "}".utf8
  }
}

extension MemoryData {
  /// Executes all operations of a batch, or none.
  mutating func batch(_ map: [UInt8], _ body: UnsafeRawBufferPointer, resultLimit: Int) -> ClientAnswer {
    var batch = MemoryBatch()
    var offset = 0
    while offset < body.count {
      let view = OperationView(body.baseAddress! + offset)
      offset += FrameLayout.padded(view.length)
      if let failure = MemoryLimits.rejection(of: view) ?? stage(view, map, in: &batch) {
        let message = "Nothing was changed. operations[\(batch.steps.count)]: \(failure.sentence)"
        return ClientAnswer(error: failure.status, message)
      }
    }
    let names = batch.order.filter { batch.writes[$0]!.item.value != nil || item($0) != nil }
    let size = names.reduce(0) { $0 + RecordLayout.padded(batch.writes[$1]!.item.recordLength($1)) }
    guard size <= MemoryLimits.batchWrites else {
      return ClientAnswer(error: 413, "Not applied: a batch can write at most 32 KiB.")
    }
    for (index, name) in names.enumerated() { batch.writes[name]!.revision = revision(name, last + UInt64(index) + 1) }
    let results = batch.results
    guard results.count < resultLimit else {
      return ClientAnswer(error: 413, "Not applied: the results of a batch are limited to \(resultLimit) bytes.")
    }
    for name in names { store(batch.writes[name]!.item, name) }
    return ClientAnswer(status: 200, bytes: results)
  }

  /// Adds an operation to a batch. Returns its error if it fails.
  private func stage(_ view: OperationView, _ map: [UInt8], in batch: inout MemoryBatch) -> ClientAnswer? {
    let name = Name(map: map, key: [UInt8](view.record.key))
    let current = batch.writes[name]?.item ?? items[name]
    let (answer, new) = evaluate(view, name, current?.value == nil ? nil : current)
    guard !answer.isFailure || answer.status == 404 else { return answer }
    if let new, batch.writes.updateValue(.init(item: new, lastChange: batch.steps.count), forKey: name) == nil {
      batch.order.append(name)
    }
    batch.steps.append(
      (name, answer, view.operation == .get || view.operation == .increment, batch.writes[name] != nil))
    return nil
  }
}
