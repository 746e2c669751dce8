import Basics
import ServerWire
import Topology
import Wire

/// The figures of a consumer group.
package struct GroupReport: BitwiseCopyable {
  /// Messages that are neither finished nor dead, and those of them that were taken at least once.
  package let backlog: UInt64
  package let taken: UInt64
  /// The age of the oldest of them, in milliseconds.
  package let age: UInt64
  /// The number of dead letters.
  package let dead: UInt64

  /// Charges the turn's budget, since it may read all of the group's deliveries.
  init(_ group: ConsumerGroup, _ shard: inout Shard) {
    let exhausted: UInt64 = UInt64(group.countExhausted(&shard))
    shard.turn.budget.charge(TurnBudget.stepCost)
    taken = UInt64(group.deliveries.count) - exhausted
    (backlog, dead) = (group.waiting + taken, group.state.letterEnd - group.state.firstDead + exhausted)
    var oldest: [UInt64] = backlog == 0 ? [] : [group.floor, group.deliveries.firstID]
    if group.state.firstRequeued < group.state.firstDead {
      oldest.append(Delivery.letterBit + group.state.firstRequeued)
    }
    age =
      shard.wall
      - oldest.reduce(shard.wall) { min($0, group.content(of: Delivery(id: $1), shard.store)?.message.time ?? .max) }
  }
}

extension ConsumerGroup {
  /// Adds an object with its settings and figures.
  func describe(to json: inout JSONWriter, _ shard: inout Shard) {
    let report: GroupReport = GroupReport(self, &shard)
    let timeout: [UInt8] = Array(unsafeUninitializedCapacity: 32) {
      $1 = Text.writeDuration(state.timeout, to: $0.baseAddress!)
    }
    json.object {
      $0.add("group", String(decoding: keys.group, as: UTF8.self))
      $0.add("timeout", utf8: timeout.span.bytes)
      $0.add("attempts", state.attempts)
      $0.add("trim", state.trim != 0)
      $0.add("backlog", report.backlog)
      $0.add("taken", report.taken)
      $0.add("age_ms", report.age)
      $0.add("dead", report.dead)
    }
  }

  /// A page of dead letters. Those that are still in the log come last, with the numbers that they will probably get.
  mutating func deadLetters(_ request: GroupRequest, _ shard: borrowing Shard) -> [UInt8] {
    let uncopied: [Delivery] = exhausted(shard)
    let end: UInt64 = state.letterEnd + UInt64(uncopied.count)
    var number: UInt64 = max(state.firstDead, request.from ?? 0)
    var list: MessageList = MessageList()
    while number < end, list.count < request.limit, list.text.count < Self.sliceBytes {
      let found: DeadLetter? =
        number < state.letterEnd
        ? letter(number, shard.store) : content(of: uncopied[Int(number - state.letterEnd)], shard.store)
      if let found { list.add(found) }
      number += 1
    }
    return list.text + "],\"next\":\(number < end ? "\(number)" : "null")}\n".utf8
  }
}

/// The JSON of taken messages or dead letters, up to the end of their array.
struct MessageList {
  private(set) var text: [UInt8] = Array("{\"messages\":[".utf8)
  private(set) var count: Int = 0

  mutating func add(_ content: DeadLetter, ticket: GroupTicket? = nil, group: [UInt8] = []) {
    appendJSON(count == 0 ? "{\"position\":" : ",{\"position\":", to: &text)
    appendJSONInteger(content.position, to: &text)
    appendJSON(",\"attempt\":", to: &text)
    appendJSONInteger(content.attempts, to: &text)
    if let ticket {
      appendJSON(",\"ticket\":\"", to: &text)
      ticket.append(group: group, to: &text)
      appendJSON("\"", to: &text)
    }
    MessageJSON.appendMembers(of: content.message, isExact: true, to: &text)
    count += 1
  }
}
