import KVClientCore
import Testing
import Wire

@Suite struct ClientConnectionTests {
  var store = TestStore()
  var node = TestNode()
  var connection = ClientConnection(sender: UniqueID(high: 5, low: 6))

  /// All bytes that the client wants to send.
  private mutating func sent() -> [UInt8] {
    var sent: [UInt8] = []
    connection.send {
      sent += $0
      return $0.count
    }
    return sent
  }

  private mutating func receive(_ bytes: [UInt8]) -> [ClientConnection.Event] {
    var events: [ClientConnection.Event] = []
    _ = bytes.withUnsafeBytes { connection.receive($0) { events.append($0) } }
    return events
  }

  private mutating func greet() {
    let events = receive(node.receive(sent(), &store))
    guard case .open(let greeting)? = events.first else { return #expect(Bool(false), "\(events)") }
    #expect(events.count == 1 && greeting.sender == node.id && greeting.cluster == TestNode.cluster)
  }

  @Test("operations of one turn share a frame, and each gets its own answer")
  mutating func batches() {
    greet()
    for tag in 1...100 { connection.add(increment(), UInt64(tag)) }
    let events = receive(node.receive(sent(), &store))
    #expect(node.requests == 1)
    #expect(events.count == 100 && connection.pending == 0)
    for (place, event) in events.enumerated() {
      guard case .answer(let tag, let answer) = event else { return #expect(Bool(false), "\(event)") }
      #expect(tag == UInt64(place + 1) && answer.status == 200 && answer.bytes == Array("\(place + 1)".utf8))
    }
  }

  @Test("answers are understood however their bytes are cut")
  mutating func pieces() {
    greet()
    for tag in 1...3 { connection.add(increment(), UInt64(tag)) }
    var events: [ClientConnection.Event] = []
    for byte in node.receive(sent(), &store) { events += receive([byte]) }
    #expect(events.count == 3 && connection.pending == 0)
  }

  @Test("a value that is too long for a frame follows it")
  mutating func longValues() throws {
    node.frameLimit = 4096
    greet()
    let value = (0..<100_001).map { UInt8(truncatingIfNeeded: $0) }
    connection.add(increment(), 1)
    connection.add(try ClientOperation(.put, map: [], key: [1], value: value), 2)
    connection.add(increment(), 3)
    let events = receive(node.receive(sent(), &store))
    #expect(events.count == 3)
    #expect(node.longValues == [value] && node.requests == 3)
  }

  @Test("a REQUEST without an answer doesn't keep the later ones in memory")
  mutating func longWait() {
    greet()
    connection.add(increment(), 1)
    let late = node.receive(sent(), &store)
    for tag in 2...2000 {
      connection.add(increment(), UInt64(tag))
      let events = receive(node.receive(sent(), &store))
      guard case .answer(UInt64(tag), _)? = events.first else { return #expect(Bool(false), "\(tag): \(events)") }
      #expect(connection.remembered < 100)
    }
    guard case .answer(1, _)? = receive(late).first else { return #expect(Bool(false), "the first answer is lost") }
    #expect(connection.pending == 0 && connection.remembered == 0)
  }

  @Test("what wasn't sent to the end of its frame wasn't executed; for the rest nobody knows")
  mutating func fates() {
    greet()
    connection.add(increment(), 1)
    _ = sent()
    connection.add(increment(), 2)
    connection.send { $0.count - 1 }
    connection.add(increment(), 3)
    let fates = connection.end()
    #expect(fates.map(\.tag) == [1, 2, 3])
    #expect(fates.map(\.fate) == [.unknown, .notExecuted, .notExecuted])
  }

  @Test("a CLOSE says which requests weren't executed")
  mutating func closes() {
    greet()
    for tag in 1...3 {
      connection.add(increment(), UInt64(tag))
      _ = sent()
    }
    let events = receive(node.close(.goingDown, lastID: 1))
    #expect(events == [.closed(reason: 15, "This node is shutting down. Use another node.")])
    #expect(connection.end().map(\.fate) == [.unknown, .notExecuted, .notExecuted])
  }

  @Test("damaged bytes end the connection, and are never an answer")
  mutating func damage() {
    greet()
    connection.add(increment(), 1)
    let (answer, greeted) = (node.receive(sent(), &store), connection)
    for place in answer.indices {
      connection = greeted
      var damaged = answer
      damaged[place] ^= 0x10
      for event in receive(damaged) {
        guard case .closed(nil, _) = event else { return #expect(Bool(false), "byte \(place): \(event)") }
      }
    }
  }
}
