import Reactor
import Testing

@testable import Server

@Suite struct CorePostTests {
  /// The batches in which core 0 receives these messages, which are given as lengths for each sender.
  private func batches(_ lengths: [[Int]]) throws -> [[UInt8]] {
    let wakers = try (0...lengths.count).map { _ in try Waker() }
    defer { extendLifetime(wakers) }
    let posts = wakers.indices.map { CorePost(core: $0, doorbells: wakers.map(\.doorbell)) }
    for to in posts.indices {
      for from in posts.indices where from != to {
        Mailbox.make(capacity: 1 << 16).split { writer, reader in
          posts[from].add(writer: writer, to: to)
          posts[to].add(reader: reader, from: from)
        }
      }
    }
    var number: UInt8 = 0
    for (post, lengths) in zip(posts.dropFirst(), lengths) {
      for length in lengths {
        number += 1
        let isWritten = post.writer(to: 0).pointee.write([UInt8](repeating: number, count: length), count: length)
        #expect(isWritten)
      }
      #expect(post.publish(to: 0) == !lengths.isEmpty)
    }
    var result: [[UInt8]] = []
    posts[0].read { result.append(Array($0)) }
    #expect(!posts[0].hasMail)
    return result
  }

  @Test("short messages of several cores arrive as one batch")
  func gathered() throws {
    #expect(try batches([[8], [], [16, 8]]).map(\.count) == [32])
    #expect(try batches([[], []]).isEmpty)
  }

  @Test("short and long messages arrive whole and in order")
  func mixed() throws {
    let lengths = [[8, 4096, 8], [2048, 2048, 2048, 2048, 2048], [9000]]
    let received = try batches(lengths)
    #expect(received.map(\.count) == [8, 4096, 6152, 4096, 9000])
    let sent = lengths.joined().enumerated().flatMap { [UInt8](repeating: UInt8($0 + 1), count: $1) }
    #expect(Array(received.joined()) == sent)
  }
}
