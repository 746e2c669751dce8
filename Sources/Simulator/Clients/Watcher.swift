import ControlPlane
import Engine
import KVClientCore
import Wire

/// A client that watches the workload's keys, as a browser does: when its connection ends it goes on at any node,
/// behind the last mark.
struct Watcher {
  var pipe = -1
  var generation = 0
  var host = 0
  /// The number of the alarm that counts.
  var alarm = 0
  var response = HTTPResponse()
  var events = EventStream()
  /// The revision of each key that there is, to its knowledge, and of those that this connection told about.
  var revisions: [String: String] = [:]
  var told: [String: Revision] = [:]
  var mark: String?
  /// At the end: it was sent on once more, had a mark since then, and how often it had something else than was read.
  var isLast = false
  var hasFollowed = false
  var failures = 0
}

extension World {
  /// The keys that watchers watch begin with this.
  static let watched = "k"

  mutating func startWatchers() {
    guard options.cores > 0 else { return }
    for number in 0..<options.watchers {
      watchers.append(Watcher())
      alarmWatcher(number, at: now + World.second + chance.below(World.second))
    }
  }

  private mutating func alarmWatcher(_ number: Int, at time: UInt64) {
    watchers[number].alarm += 1
    queue.push(.client, at: time, host: clients.count + number, detail: watchers[number].alarm)
  }

  /// A watcher goes on at another node, or at the same.
  mutating func moveWatcher(_ number: Int, _ detail: Int) {
    guard watchers[number].alarm == detail else { return }
    hangUpWatcher(number)
    let choices = clientTargets
    watchers[number].host = choices[chance.below(choices.count)]
    watchers[number].response = HTTPResponse()
    watchers[number].events = EventStream()
    watchers[number].told = [:]
    var end = Pipe.End(party: -1 - clients.count - number, incarnation: 0)
    end.isOpen = true
    watchers[number].pipe = open(from: end, to: watchers[number].host)
    watchers[number].generation = pipeGeneration
    // Some connections outlast the waits of the node's own reads, and several faults.
    let longest = (chance.permille(300) ? 20 : 5) * World.second
    let patience = watchers[number].isLast ? 10 * World.second : 200_000_000 + chance.below(longest)
    alarmWatcher(number, at: now + patience)
  }

  private mutating func hangUpWatcher(_ number: Int) {
    let place = watchers[number].pipe
    watchers[number].pipe = -1
    guard place >= 0, let pipe = pipes[place], pipe.generation == watchers[number].generation else { return }
    pipe.ends[0].isOpen = false
    push(place, 0, chance.permille(500) ? .reset : .finish, [])
    retire(place)
  }

  mutating func arriveAtWatcher(_ place: Int, _ d: Int, _ pipe: Pipe, _ number: Int) {
    let segment = pipe.directions[d].removeFirst()
    guard watchers[number].pipe == place, watchers[number].generation == pipe.generation else { return }
    switch segment.kind {
    case .synchronize: break
    case .accept:
      var request = HTTPRequest("GET", "/v1/watch?prefix=\(World.watched)", host: "kvd")
      if let mark = watchers[number].mark { request.fields.append("Last-Event-ID: \(mark)") }
      push(place, 0, .bytes, request.bytes())
    case .bytes: readEvents(segment.bytes, number)
    case .finish, .reset:
      hangUpWatcher(number)
      alarmWatcher(number, at: now + 10_000_000 + chance.below(300_000_000))
    }
  }

  // MARK: Events

  private mutating func readEvents(_ bytes: [UInt8], _ number: Int) {
    do { try watchers[number].response.receive(bytes) } catch {
      return checker.violate(.answersMakeSense, "w\(number) can't read an answer: \(error)", now)
    }
    guard watchers[number].response.status == 200 else { return }  // a refusal ends the connection
    let body = exchange(&watchers[number].response.body, with: [])
    for event in watchers[number].events.read(body) { takeEvent(event, number) }
  }

  private mutating func takeEvent(_ event: EventStream.Event, _ number: Int) {
    // What matters is in front of the value.
    let (name, data) = (event.name, String(decoding: event.data.prefix(8000), as: UTF8.self))
    if trace.isOn {
      let line = event.id.map { "id: " + $0 } ?? "data: " + data
      trace.add(now, "w\(number)", "n\(watchers[number].host) \(name) \(line.prefix(80))")
    }
    if let id = event.id { watchers[number].mark = id }
    if name == "mark" {
      checkMark(number)
      if watchers[number].isLast { compare(number) }
      return
    }
    if name == "reset" {
      let void = Set(data.split { !$0.isNumber }.compactMap { Int($0) })
      for key in workload.keys where void.contains(key.partition) {
        watchers[number].revisions[key.name] = nil
        watchers[number].told[key.name] = nil
      }
      return
    }
    func member(_ name: String) -> String? {
      data.firstRange(of: "\"\(name)\":\"").map { String(data[$0.upperBound...].prefix { $0 != "\"" }) }
    }
    guard let key = member("key"), let tag = member("revision"), let revision = Revision(tag: tag) else {
      return checker.violate(.answersMakeSense, "the event \(data)", now)
    }
    if let before = watchers[number].told[key], revision.offset <= before.offset {
      checker.violate(.watchersFollow, "w\(number) was told \(tag) of \(key) behind \(before)", now)
    }
    watchers[number].told[key] = revision
    watchers[number].revisions[key] = name == "put" ? tag : nil
    // It was shown to somebody: nobody takes it back.
    acknowledged("\"\(tag)\"", watchers[number].host)
  }

  /// A mark says how far each partition's log was told. So the watcher has every key whose latest record is before it.
  /// The comparison at the end doesn't see a lost change, since the key is written again meanwhile.
  private mutating func checkMark(_ number: Int) {
    guard promisesData, let mark = watchers[number].mark else { return }
    var digits = Array(String(mark.map { $0 == "-" ? "+" : $0 == "_" ? "/" : $0 }).utf8)
    while digits.count % 4 != 0 { digits.append(UInt8(ascii: "=")) }
    guard let count = digits.withUnsafeMutableBufferPointer({ Base64.decode($0.baseAddress!, $0.count) }), count > 4,
      let offsets = ChangePage.offsets(digits[4..<count])
    else { return checker.violate(.answersMakeSense, "the mark \(mark.prefix(80))", now) }
    for key in workload.keys where key.name.hasPrefix(World.watched) {
      // A paused machine whose clock has stopped may have been deposed, so its records may be outdated.
      for host in hosts.indices where now >= hosts[host].staleLeaseUntil {
        guard let machine = hosts[host].machine, machine.takesWrites(key.partition, hosts[host].clock(now)),
          declaredLoss(of: key.partition, hosts[host].control!.cluster) == nil,
          let record = machine.cores[machine.core(of: key.partition)].shard.lastingRecord(of: key.name),
          record.offset.rawValue <= offsets[key.partition],
          watchers[number].revisions[key.name].flatMap({ Revision(tag: $0) }) != record.revision
        else { continue }
        checker.violate(.watchersFollow, "w\(number) has a mark, but not \(record.revision) of \(key.name)", now)
      }
    }
  }

  // MARK: The end

  /// Sends all watchers on once more, when nothing changes any more; who is still to have a mark since.
  mutating func missingWatcher() -> String? {
    guard promisesData else { return nil }
    for number in watchers.indices where !watchers[number].isLast {
      watchers[number].isLast = true
      alarmWatcher(number, at: now)
    }
    return watchers.firstIndex { !$0.hasFollowed }.map { "w\($0) waits for n\(watchers[$0].host)" }
  }

  /// A watcher that was told everything has exactly what the map has.
  private mutating func compare(_ number: Int) {
    watchers[number].isLast = false
    guard watchers[number].revisions != truth else {
      watchers[number].hasFollowed = true
      watchers[number].isLast = true
      return
    }
    // A write that nobody waited for any more may have been done since the keys were read.
    watchers[number].failures += 1
    finalKeys = workload.keys.indices.filter { workload.keys[$0].name.hasPrefix(World.watched) }
    guard watchers[number].failures > 3 else { return }
    let keys = Set(watchers[number].revisions.keys).union(truth.keys).sorted()
    let wrong = keys.first { watchers[number].revisions[$0] != truth[$0] }!
    let (own, there) = (watchers[number].revisions[wrong] ?? "nothing", truth[wrong] ?? "gone")
    checker.violate(.watchersFollow, "w\(number) has \(own) of \(wrong), which is \(there)", now)
  }
}
