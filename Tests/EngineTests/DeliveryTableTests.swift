import Testing

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

@Suite("The deliveries of a consumer group")
struct DeliveryTableTests {
  @Test("they equal a dictionary across saves, and leave no record behind", arguments: [1, 2] as [UInt64])
  func dictionary(seed: UInt64) throws {
    var random = TestRandom(seed: seed)
    let test = TestShard()
    let name: StaticString = "jobs"
    let keys = GroupKeys(log: .log(UnsafeRawBufferPointer(start: name.utf8Start, count: 4)), group: [97])
    var group = ConsumerGroup(creating: keys, test.shard.store)
    group.setDirectory([keys.group])
    var model: [UInt64: UInt64] = [:]
    for round in 0..<120 {
      let (first, stride) = (1 + random.below(1000), 1 + random.below(3))
      let adds = random.below(100) > round
      for id in (0..<random.below(200)).map({ UInt64(first + $0 * stride) }) {
        var delivery = Delivery(id: id)
        delivery.deadline = UInt64(random.below(1000))
        model[id] = adds ? delivery.deadline : nil
        group.deliveries.set(id, to: adds ? delivery : nil, test.shard.store)
      }
      try group.save(&test.shard)
      group = ConsumerGroup(keys, test.shard.store)!
      // A copy, so that the next round starts with unread pages.
      var table = group.deliveries
      let time = UInt64(random.below(1000))
      let due = table.due(at: time, test.shard.store).map(\.id)
      #expect(due == model.filter { $0.value <= time }.keys.sorted())
      #expect(table.count == model.count && table.firstID == model.keys.min() ?? .max)
      #expect(table.earliestDeadline == model.values.min() ?? .max)
    }
    let isGone = try group.delete(&test.shard)
    let (records, fault) = (
      test.shard.store.partitions[Int(keys.log.partition.rawValue)].count, test.shard.store.checkInvariants()
    )
    #expect(isGone && records == 0 && fault == nil)
  }
}
