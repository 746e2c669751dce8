import Testing

@testable import Simulator

@Suite struct FaultLedgerTests {
  private func healthy(size: Int = 3, copies: Int = 3, hasDisks: Bool = false) -> FaultLedger {
    var ledger: FaultLedger = FaultLedger(copies: copies, hasDisks: hasDisks)
    ledger.recordFullStrength(size: size, now: 0)
    return ledger
  }

  @Test("the promise begins with three ready nodes, holds for two, and ends with one")
  func promise() {
    #expect(!healthy(size: 2).toleratesCrash && !healthy(copies: 1).toleratesCrash)
    var ledger: FaultLedger = healthy()
    ledger.recordSignal(staying: 2)
    ledger.recordFullStrength(size: 2, now: 1)
    #expect(ledger.toleratesCrash)
    ledger.recordSignal(staying: 1)
    #expect(!ledger.toleratesCrash && ledger.promises(synced: false))
  }

  @Test("a rival may count as older only after a standstill as long as the cluster's age")
  func standstill() {
    var ledger: FaultLedger = healthy()
    ledger.recordStandstill(for: 5 * World.second, age: 10 * World.second)
    #expect(!ledger.mayRivalBeOlder)
    ledger.recordStandstill(for: 5 * World.second, age: 15 * World.second)
    #expect(ledger.mayRivalBeOlder)
  }

  @Test("after two crashes only synced writes are promised, and only while the disks exist")
  func secondCrash() {
    var ledger: FaultLedger = healthy(hasDisks: true)
    for time: UInt64 in 1...2 { ledger.recordCrash(staying: 3, now: time) }
    #expect(!ledger.promises(synced: false) && ledger.promises(synced: true) && !ledger.permitsRecovery(size: 3))
    ledger.recordRemoval(wasOrderly: false, now: 2)
    #expect(!ledger.promises(synced: true) && ledger.permitsRecovery(size: 3))
  }

  @Test("one crash needs an operator only if a machine of a pair vanishes", arguments: [2, 3], [false, true])
  func recovery(staying: Int, vanishes: Bool) {
    var ledger: FaultLedger = healthy()
    ledger.recordCrash(staying: staying, now: 1)
    if vanishes { ledger.recordRemoval(wasOrderly: false, now: 1) }
    #expect(ledger.permitsRecovery(size: 3) == (staying == 2 && vanishes) && ledger.promises(synced: false))
  }

  @Test(
    "a drain beside a dead node is a second crash only if it cannot yield", arguments: [false, true], [false, true])
  func drain(hasDisks: Bool, isDisturbed: Bool) {
    var ledger: FaultLedger = healthy(hasDisks: hasDisks)
    ledger.recordCrash(staying: 3, now: 0)
    ledger.recordRemoval(wasOrderly: false, now: 0)
    ledger.recordSignal(staying: 1)
    ledger.recordDrainTimeout(staying: 1, quietSince: isDisturbed ? 25 * World.second : 0, now: 30 * World.second)
    #expect(ledger.permitsRecovery(size: 3) == (hasDisks || isDisturbed))
  }
}
