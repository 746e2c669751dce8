import Basics
import Wire

extension Operation {
  /// Refuses options that would have no effect on this kind of operation. HTTP requests, the operations of batches and
  /// frames all pass through here, so they agree.
  package func validate() throws(Problem) {
    guard hasOptions else { return }
    if kind == .restoreRecords { throw .badRecordRun }
    if kind == .summarize { throw .badSummary }
    if options.sync != .inherited { try validateSync() }
    if options.timeToLive > 0, !kind.takesTimeToLive { throw .needlessTimeToLive }
    if options.ifMatch.count + options.ifNoneMatch.count > 0, !kind.takesConditions { throw .needlessCondition }
    if options.pointer.count > 0, !kind.takesPointer {
      throw Problem(
        .invalid, "at requires GET, PUT, DELETE or op=incr. The other operations apply to the whole value.")
    }
    if options.range != nil, kind.isCheckable || kind == .touch || kind.concernsGroup { try validateWait() }
    if kind == .touch, !body.isEmpty { throw .needlessBody }
    guard let bounds = options.bounds else { return }
    if bounds.least != .min || bounds.most != .max, kind != .increment {
      throw Problem(.invalid, "min and max require op=incr.")
    }
    if bounds.least > bounds.most { throw Problem(.invalid, "min is greater than max.") }
    if bounds.returnsOld, kind != .put, kind != .delete, kind != .touch {
      throw Problem(.invalid, "Only put, delete and touch return the old value.")
    }
    if bounds.keepsExpiry, kind == .touch { throw Problem(.invalid, "renew=false can't be combined with touch.") }
    if bounds.keepsExpiry, !kind.takesTimeToLive {
      throw Problem(.invalid, "renew requires a write that stores a value.")
    }
  }
}

extension Operation {
  private func validateWait() throws(Problem) {
    guard isWaitingWrite else {
      throw Problem(.invalid, "wait requires GET, op=take or a conditional PUT, and can't be combined with touch.")
    }
    guard kind != .put || options.ifNoneMatch.equals("*") && options.ifMatch.isEmpty && options.timeToLive > 0 else {
      throw Problem(.invalid, "A PUT with wait requires If-None-Match: * and ttl.")
    }
  }
}

extension OperationKind {
  /// Whether it stores the value of a key.
  package var takesTimeToLive: Bool {
    switch self {
    case .put, .increment, .append, .pointerSet, .mergePatch, .jsonPatch, .touch, .finishJob: true
    default: false
    }
  }

  /// Whether it reads or changes a part of the stored value.
  var interpretsValue: Bool { (Self.increment.rawValue...Self.jsonPatch.rawValue).contains(rawValue) }

  /// Whether it reads or writes one key, whose revision it can compare.
  fileprivate var takesConditions: Bool {
    isCheckable || self == .get || self == .pointerGet || self == .touch || self == .finishJob
  }

  /// Jobs carry their type in the pointer's place.
  fileprivate var takesPointer: Bool { frameOperation.hasPointer || self == .increment || concernsJobs }
}

extension Problem {
  static var needlessCondition: Problem {
    Problem(.invalid, "If-Match and If-None-Match apply only to reads and writes of one key.")
  }
  /// A waiting write is kept and sent again, so it has to be small.
  package static var waitingValueTooLarge: Problem { Problem(.tooLarge, "A PUT with wait takes at most 4 KiB.") }
  static var encodedValue: Problem {
    Problem(.conflict, "The value has a Content-Encoding, so it can only be read or replaced as a whole.")
  }
  static var needlessBody: Problem {
    Problem(.invalid, "op=incr and op=touch take no body. Give the amount in the query: by=5.")
  }
}
