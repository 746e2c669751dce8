import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import Wire

@Suite("Status pages rendered from a NodeReport")
struct NodeReportTests {
  private let lone = NodeReport(nodeName: "a", node: NodeID(high: 1, low: 2), version: "1.2.3", coreCount: 4, uptime: 7)

  private func string(_ bytes: [UInt8]) -> String { String(decoding: bytes, as: UTF8.self) }

  @Test("A node without a cluster leads and is healthy")
  func loneNode() {
    #expect(string(lone.statusText()).hasPrefix(#"{"status":"goose","node":{"name":"a","#))
    #expect(string(lone.statusText()).hasSuffix(#""version":"1.2.3","cores":4,"uptime_seconds":7}"# + "\n"))
    #expect(string(lone.healthText()).hasPrefix(#"{"status":"healthy","role":"goose","quorum":true,"#))
  }

  @Test("A stalled core fails the same check on every page")
  func stalledCore() {
    var report = lone
    #expect(report.status.problem == nil && report.status.canServe)
    report.stalledCores = [2]
    #expect(report.status.problem != nil && !report.status.canServe)
    #expect(string(report.status.text(warnings: [])).hasSuffix("[-]service failed: faulty\nreadyz check failed\n"))
    #expect(string(report.healthText()).contains(#"{"name":"service","status":"failed","detail":"faulty"}"#))
  }

  @Test("Full nodes appear in the warnings and the metrics")
  func fullNodes() {
    var report = lone
    report.fullNodes = ["a", "b"]
    #expect(report.warnings.map(\.name) == ["memory"])
    #expect(string(report.healthText()).contains("Writes are refused: a, b have no memory left."))
    #expect(string(CoreMetrics().text(report)).contains("\nkvd_full_nodes 2\n"))
  }

  @Test("Samples add up, except for the longest turn")
  func sum() {
    var sum = MetricsSum(withDigests: true)
    for value in [3, 5] {
      var metrics = CoreMetrics()
      metrics.set(.keys, value)
      metrics.set(.longestTurn, value)
      (metrics.bytes + DigestTable().bytes).withUnsafeBytes { sum.add($0.bytes) }
    }
    #expect(string(sum.metricsText(lone)).contains("\nkvd_keys 8\n"))
    #expect(string(sum.metricsText(lone)).contains("\nkvd_turn_max_cpu_seconds 0.000000005\n"))
    #expect(string(sum.clusterText(lone, showsData: false)).contains(#""keys":8,"topology":null,"checksum":"0","#))
  }
}
