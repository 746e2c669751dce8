import Testing

@testable import Basics
@testable import Simulator

/// The shortcuts of the linearizability search change no verdict, and let it decide histories with many pending writes.
@Suite struct SearchPruningTests {
  typealias Operation = History.Operation

  enum Workload: CaseIterable { case register, counter, journal, mixed }

  /// A key as the specification has it; a tag of nil is unknown.
  private struct Key {
    var value: String?
    var tag: String?

    func holds(_ condition: Operation.Condition?) -> Bool? {
      switch condition {
      case nil: return nil
      case .exists: return value != nil
      case .absent: return value == nil
      case .matches(let other): return value == nil ? false : tag.map { $0 == other }
      case .differs(let other): return value == nil ? true : tag.map { $0 != other }
      }
    }

    /// The key after an operation whose condition holds; nil if the operation finds nothing to work on.
    func applying(_ kind: Operation.Kind, tag: String?) -> Key? {
      switch kind {
      case .get: return value == nil ? nil : Key(value: value, tag: self.tag ?? tag)
      case .delete: return value == nil ? nil : Key()
      case .put(let new): return Key(value: new, tag: tag)
      case .append(let suffix): return Key(value: (value ?? "") + suffix, tag: tag)
      case .increment(let delta): return Int64(value ?? "0").map { Key(value: "\($0 + delta)", tag: tag) }
      }
    }

    /// The key after an operation; nil if the operation can't have had its outcome.
    func explaining(_ operation: Operation) -> Key? {
      if holds(operation.condition) == (operation.outcome == .conditionFailed) { return nil }
      switch operation.outcome {
      case .conditionFailed: return self
      case .absent: return value == nil ? self : nil
      case .done(let seen, let tag):
        guard let next = applying(operation.kind, tag: tag) else { return nil }
        return (seen == nil || seen == next.value) && (tag == nil || tag == next.tag) ? next : nil
      default: return applying(operation.kind, tag: nil)
      }
    }
  }

  /// Tries every order of every subset of the pending writes with the other operations.
  private func isLinearizable(_ operations: [Operation], from key: Key = Key()) -> Bool {
    guard let firstReturn = operations.filter({ $0.outcome != .unknown }).map(\.end).min() else { return true }
    return operations.indices.contains { index in
      guard operations[index].call <= firstReturn, let next = key.explaining(operations[index]) else { return false }
      var rest = operations
      rest.remove(at: index)
      return isLinearizable(rest, from: next)
    }
  }

  /// A history of a correct store. Two fifths of the writes get no response, and half of those are never applied.
  private func history(_ workload: Workload, count: Int, _ chance: inout Chance) -> [Operation] {
    var key = Key()
    return (0..<count).map { index in
      let (put, append) = (Operation.Kind.put("\(index)"), Operation.Kind.append("\(index),"))
      let increment = Operation.Kind.increment(Int64(1 + chance.below(3)))
      let kinds: [Operation.Kind] =
        switch workload {
        case .register: [.get, .get, put, put, put, .delete]
        case .counter: [.get, increment, increment]
        case .journal: [.get, append, append]
        case .mixed: [.get, .get, put, .append("\(index % 2)"), increment, .delete]
        }
      let time = UInt64(100 + 10 * index)
      var operation = Operation(
        client: 0, key: "k", kind: kinds[chance.below(kinds.count)], outcome: .conditionFailed,
        call: time - chance.below(25 as UInt64), end: time + chance.below(25 as UInt64))
      if workload == .register, operation.isWrite, chance.permille(500) {
        operation.condition = [.exists, .absent, .matches("t\(index - 1 - chance.below(3))")][chance.below(3)]
      }
      let isPending = operation.isWrite && chance.permille(400)
      if key.holds(operation.condition) != false, !isPending || chance.permille(500) {
        let next = key.applying(operation.kind, tag: "t\(index)")
        let showsValue = operation.kind == .get || operation.kind == increment
        operation.outcome = next.map { .done(value: showsValue ? $0.value : nil, tag: $0.tag) } ?? .absent
        key = next ?? key
      }
      if isPending { (operation.outcome, operation.end) = (.unknown, .max) }
      return operation
    }
  }

  private func search(_ operations: [Operation]) -> Bool? {
    var search = LinearizabilitySearch(operations, maximumSteps: 1_000_000)
    switch search.run() {
    case .found: return true
    case .impossible: return false
    case .exhausted: return nil
    }
  }

  @Test("the search agrees with an exhaustive one on correct and on damaged histories", arguments: Workload.allCases)
  func agrees(_ workload: Workload) {
    var chance = Chance(seed: 3)
    var verdicts: [Bool] = []
    for _ in 0..<1000 {
      var operations = history(workload, count: 9, &chance)
      let (a, b) = (chance.below(9), chance.below(9))
      switch chance.below(6) {
      case 0: operations.remove(at: a)
      case 1: (operations[a].call, operations[a].end) = (operations[b].call, operations[b].call + 5)
      case 2: if operations[a].outcome != .unknown { operations.append(operations[a]) }
      case 3, 4:
        let value = if case .put(let value) = operations[a].kind { value } else { "\(a)" }
        let outcome = chance.permille(300) ? Operation.Outcome.absent : .done(value: value, tag: nil)
        let time = operations[b].call
        operations.append(Operation(client: 1, key: "k", kind: .get, outcome: outcome, call: time, end: time + 5))
      default: break
      }
      verdicts.append(isLinearizable(operations))
      #expect(search(operations) == verdicts.last, "\(operations.map(History.words))")
    }
    #expect(verdicts.count { $0 } > 100 && verdicts.count { !$0 } > 100)
  }

  @Test("a history with a hundred pending writes is decided", arguments: [Workload.register, .counter, .journal])
  func decides(_ workload: Workload) {
    var chance = Chance(seed: 4)
    #expect(search(history(workload, count: 400, &chance)) == true)
  }
}
