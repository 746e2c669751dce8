/// The sequential specification of one key: a value or none, and the entity tag of its last write.
///
/// Values and tags are numbered, and values that no operation of the history can tell apart share a number. The tag of
/// a write without a response is unknown: it matches any tag until a read shows it.
struct RegisterModel {
  struct State: Hashable {
    /// -1 if the key is absent.
    var value: Int32 = -1
    /// Negative if the key is absent or the tag is unknown.
    var tag: Int32 = -1
  }

  /// An operation with numbers in place of strings. Equal steps are interchangeable, except for their times.
  struct Step: Hashable {
    enum Kind: Hashable {
      case get, delete
      case put(Int32)
      case append(Int32)
      case increment(Int64)
    }
    enum Condition: Hashable {
      case none, exists, absent
      case matches(Int32)
      case differs(Int32)
    }
    enum Outcome { case applied, absent, conditionFailed }

    var kind = Kind.get
    var condition = Condition.none
    var outcome = Outcome.applied
    /// The value and the tag in the response; negative if it had none.
    var seen: Int32 = -1
    var tag: Int32 = -2
  }

  /// By the index of the operation.
  private(set) var steps: [Step] = []
  /// Whether all writes are increments by a positive amount, so that the value only grows.
  let isCounter: Bool
  /// If all writes are appends: the longest value that was read. Every earlier value is a prefix of it, so a value's
  /// number is its length, and all longer values share one.
  private var longest: [UInt8]?
  private var names: [String] = []
  private var integers: [Int64?] = []
  private var numbers: [String: Int32] = [:]
  /// Results of appends and increments by value and operation: they are needed repeatedly, and strings are slow.
  private var results: [UInt64: Int32] = [:]

  /// The number of all values that were put but never read.
  private static let unread = Int32.max

  init(_ operations: [History.Operation]) {
    let writes = operations.map(\.kind).filter { $0 != .get }
    isCounter = writes.allSatisfy { if case .increment(let delta) = $0 { delta > 0 } else { false } }
    let seen: [String] = operations.compactMap { if case .done(let value, _) = $0.outcome { value } else { nil } }
    if !isCounter, writes.allSatisfy({ if case .append = $0 { true } else { false } }) {
      let reads = operations.filter { $0.kind == .get }
      let values: [String] = reads.compactMap { if case .done(let value, _) = $0.outcome { value } else { nil } }
      longest = Array((values.max { $0.utf8.count < $1.utf8.count } ?? "").utf8)
    }
    // Appends and increments depend on values that nobody read.
    let isRegister = writes.allSatisfy { if case .put = $0 { true } else { $0 == .delete } }
    let observable = isRegister ? Set(seen) : nil
    for operation in operations { steps.append(step(operation, observable: observable)) }
  }

  private mutating func number(_ text: String) -> Int32 {
    if let number = numbers[text] { return number }
    let number = Int32(names.count)
    names.append(text)
    integers.append(Int64(text))
    numbers[text] = number
    return number
  }

  private mutating func step(_ operation: History.Operation, observable: Set<String>?) -> Step {
    var step = Step()
    switch operation.kind {
    case .get: break
    case .delete: step.kind = .delete
    case .put(let value): step.kind = .put(observable?.contains(value) == false ? RegisterModel.unread : number(value))
    case .append(let value): step.kind = .append(number(value))
    case .increment(let delta): step.kind = .increment(delta)
    }
    switch operation.condition {
    case nil: break
    case .exists: step.condition = .exists
    case .absent: step.condition = .absent
    case .matches(let tag): step.condition = .matches(number(tag))
    case .differs(let tag): step.condition = .differs(number(tag))
    }
    switch operation.outcome {
    case .done(let value, let tag):
      if let value, let longest {
        step.seen = longest.starts(with: value.utf8) ? Int32(value.utf8.count) : .max
      } else if let value {
        step.seen = number(value)
      }
      if let tag { step.tag = number(tag) }
    case .absent: step.outcome = .absent
    case .conditionFailed, .notModified: step.outcome = .conditionFailed
    case .refused, .unknown: break
    }
    return step
  }

  /// The state after an operation; nil if it can't have had its response in this state.
  mutating func apply(_ index: Int, to state: State) -> State? {
    let step = steps[index]
    if let holds = holds(step.condition, state), holds == (step.outcome == .conditionFailed) { return nil }
    switch step.outcome {
    case .conditionFailed: return state
    case .absent: return state.value < 0 ? state : nil
    case .applied: break
    }
    switch step.kind {
    case .get:
      guard state.value >= 0, step.seen < 0 || step.seen == state.value else { return nil }
      guard step.tag >= 0 else { return state }
      return state.tag >= 0 && state.tag != step.tag ? nil : State(value: state.value, tag: step.tag)
    case .put(let value): return State(value: value, tag: step.tag)
    case .delete: return state.value < 0 ? nil : State()
    case .increment(let delta):
      guard let sum = result(index, state.value, { $0.sum(state.value, delta) }), step.seen < 0 || step.seen == sum
      else { return nil }
      return State(value: sum, tag: step.tag)
    case .append(let suffix): return append(index, suffix, to: state.value).map { State(value: $0, tag: step.tag) }
    }
  }

  private mutating func append(_ index: Int, _ suffix: Int32, to value: Int32) -> Int32? {
    guard let longest else {
      return value < 0 ? suffix : result(index, value) { $0.number($0.names[Int(value)] + $0.names[Int(suffix)]) }
    }
    let (length, bytes) = (Int(max(value, 0)), names[Int(suffix)].utf8)
    if length >= longest.count { return Int32(min(length + bytes.count, longest.count + 1)) }
    // The longest read is still to come, and no other value leads to it.
    return longest[length...].starts(with: bytes) ? Int32(length + bytes.count) : nil
  }

  private mutating func result(_ index: Int, _ value: Int32, _ make: (inout Self) -> Int32?) -> Int32? {
    let key = UInt64(UInt32(bitPattern: value)) << 32 | UInt64(index)
    if let known = results[key] { return known }
    let made = make(&self)
    results[key] = made
    return made
  }

  private mutating func sum(_ value: Int32, _ delta: Int64) -> Int32? {
    guard let present = value < 0 ? 0 : integers[Int(value)] else { return nil }
    let (sum, overflow) = present.addingReportingOverflow(delta)
    return overflow ? nil : number("\(sum)")
  }

  /// Whether a condition holds; nil if it may or may not, or there is none.
  private func holds(_ condition: Step.Condition, _ state: State) -> Bool? {
    switch condition {
    case .none: nil
    case .exists: state.value >= 0
    case .absent: state.value < 0
    case .matches(let tag): state.value < 0 ? false : state.tag < 0 ? nil : state.tag == tag
    case .differs(let tag): state.value < 0 ? true : state.tag < 0 ? nil : state.tag != tag
    }
  }

  // MARK: Counters

  /// The value of a counter.
  func count(in state: State) -> Int64 { state.value < 0 ? 0 : integers[Int(state.value)] ?? 0 }

  /// The most that a counter can have been before an operation; nil if its response doesn't say.
  func maximumCount(before index: Int) -> Int64? {
    let step = steps[index]
    if step.outcome == .absent { return 0 }
    guard step.seen >= 0, let seen = integers[Int(step.seen)] else { return nil }
    if case .increment(let delta) = step.kind { return seen < delta ? 0 : seen - delta }
    return seen
  }

  /// A state's value, for messages.
  func describe(_ state: State) -> String {
    guard state.value >= 0 else { return "absent" }
    guard let longest else {
      return state.value == RegisterModel.unread ? "a value that nobody read" : "\"\(names[Int(state.value)])\""
    }
    let text = "\"\(String(decoding: longest.prefix(Int(state.value)), as: UTF8.self))\""
    return state.value > longest.count ? "longer than " + text : text
  }
}
