import KVClientCore
import Wire

/// The modes of the in-memory node's maps.
struct MemoryMaps: Sendable {
  private let atomic: Set<[UInt8]>
  private let checked: Set<[UInt8]>

  init(atomic: Set<String>, checked: Set<String>) {
    self.atomic = Set(atomic.map { Array($0.utf8) })
    self.checked = Set(checked.map { Array($0.utf8) })
  }

  func isAtomic(_ map: [UInt8]) -> Bool { atomic.contains(map) }
  func isChecked(_ map: [UInt8]) -> Bool { checked.contains(map) }

  /// The name under which a map's keys are stored. As on a real node, an atomic map has a prefix.
  func storedName(_ map: [UInt8]) -> [UInt8] { isAtomic(map) ? [RecordLayout.atomicMark] + map : map }
}
