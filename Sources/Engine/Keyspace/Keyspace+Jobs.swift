import Basics
import Wire

extension Keyspace {
  /// Applies a worker's answer to a job and returns its reply as the result.
  mutating func applyAnswer(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let answer = JobAnswer(operation.pointee.body)!
    let key = operation.pointee.key
    var status = Status(rawValue: answer.senderStatus)
    if status.isHandlers, !shard.cluster.permits(.standardHTTP) { status = .internalError }
    guard !status.isError else {
      var result = OperationResult(Problem(status))
      result.value = Keyspace.message(answer.reply.value)
      return result
    }
    var result = OperationResult(status: status)
    var revision = lookUp(key, shard)?.tag(in: key.partition)
    do throws(StoreError) {
      if let value = answer.value {
        let stored = try shard.store.put(
          key, value.value, contentType: value.contentType,
          expiry: value.expiry > 0 ? shard.wall &+ value.expiry : maps.expiry(of: key, now: shard.wall),
          time: shard.wall)
        revision = stored.revision(in: key.partition)
      } else if answer.change == .removal {
        revision = try shard.store.remove(key, time: shard.wall)
      }
    } catch {
      return OperationResult(Problem(error))
    }
    if let revision {
      result.hasRevision = true
      result.revision = revision
    }
    guard !answer.reply.value.isEmpty, status != .noContent else { return result }
    result.form = .oldRecord
    result.value = answer.reply.bytes
    return result
  }

  /// Truncates a worker's error message for use in a result. Returns an empty buffer if it is not UTF-8.
  private static func message(_ text: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    guard let start = text.baseAddress, Text.isUTF8(start.assumingMemoryBound(to: UInt8.self), text.count) else {
      return UnsafeRawBufferPointer(start: nil, count: 0)
    }
    var count = min(text.count, 300)
    while count > 0, count < text.count, text[count] & 0xC0 == 0x80 { count -= 1 }
    return UnsafeRawBufferPointer(start: start, count: count)
  }

  /// Writes a `RecordRun`, at the owner of its partition.
  mutating func restoreRecords(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard var run = RecordRun(operation) else { return OperationResult(.badRecordRun) }
    let partition = operation.pointee.key.partition
    let problem = run.write(to: &shard.store, results: &results, now: shard.wall, limits: shard.limits)
    if run.hasResults, shard.isReplicated { events.append(.savedResult(partition)) }
    return problem.map { OperationResult($0) } ?? run.result(shard.lastRevision(in: partition), &shard.turn.scratch)
  }
}

/// Options of a request that a worker serves.
enum JobOptions {
  /// Values of `range.count`: the sender gets a response once the job is accepted, or does not wait at all.
  static var acknowledged: UInt32 { 1 }
  static var unanswered: UInt32 { 2 }
  /// The sender's default timeout, in milliseconds.
  static var defaultTimeout: UInt32 { 30_000 }
}

extension Shard {
  /// Job types follow the naming rules for maps.
  func checkJobType(_ type: RawSpan) throws(Problem) {
    guard !type.isEmpty else { throw .badJobType }
    do { try checkMapName(type) } catch { throw .badJobType }
  }
}
