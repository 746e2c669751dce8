import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite struct UploadLineTests {
  @Test("a chunked upload that has outgrown the memory that it waited for waits again")
  func growsWhileWaiting() {
    let cluster = TestCluster(2, factor: 2, eviction: .lru)
    cluster.settle()
    let (node, writer) = (cluster.nodes[0], cluster.nodes[0].connect())
    var number = 0
    func fill(until isDone: () -> Bool) {
      while !isDone() && number < 1_000 {
        writer.send(request("PUT", "/\(cluster.key(of: 0, number))?w=1", [], [UInt8](repeating: 1, count: 30_000)))
        number += 1
        cluster.advance(1)
      }
    }
    func send(chunks: Int, _ client: TestClient) {
      let chunk = Array("10000\r\n".utf8) + [UInt8](repeating: 2, count: 65_536) + Array("\r\n".utf8)
      client.send(Array(repeatElement(chunk, count: chunks).joined()))
      cluster.advance(5)
    }
    let uploads = [node.connect(), node.connect()]
    for (index, upload) in uploads.enumerated() {
      upload.send(request("PUT", "/" + cluster.key(of: 0, index, prefix: "large"), ["Transfer-Encoding: chunked"]))
      cluster.advance(1)
    }
    fill { node.cores[0].shard.store.evictedTotal > 0 }
    // No eviction is committed now, so both uploads wait. The first takes most of what is freed afterwards.
    cluster.hold(0, 1)
    fill { !node.cores[0].shard.store.fits(PageAllocator.pages(100_000)) }
    send(chunks: 30, uploads[0])
    send(chunks: 1, uploads[1])
    send(chunks: 29, uploads[1])
    cluster.hold(0, 1, false)
    cluster.advance(10)
    for upload in uploads { upload.send("0\r\n\r\n") }
    for _ in 0..<100 { cluster.advance(10) }
    #expect(uploads.flatMap { $0.takeAnswers() }.map(\.status) == [201, 201])
  }
}
