import Basics

/// How the reservation is divided: first every core's zone for tables and small records, then every core's zone for
/// large values. Address space that isn't used costs nothing.
package struct MemoryPlan {
  private let cores: Int
  /// Where each zone begins, and where the last one ends.
  private let bounds: [Int]

  /// Zones begin at multiples of the size of a huge page.
  private static var alignment: Int { 2 << 20 }

  package init(memory: Int, _ layout: CoreLayout) {
    let area = MemoryPlan.alignment
    let (shards, others) = (layout.shards, layout.cores - layout.shards)
    let share = memory / shards
    cores = layout.cores
    // Twice what a shard may use, since a run of pages takes an aligned hole of up to twice its size. Otherwise values
    // of an unlucky size would find no room long before the limit. Positions address 512 GiB.
    let space = (512 << 30 - others * area) / shards
    let records = (min(max(2 * share, min(2 * memory, space / 3)), space / 8 * 5) + area) / area * area
    // A large value stays in the zone of the core that received it: any core from a client, a shard from another node.
    // A core may receive the values of all others, and each may take twice its size in address space.
    let rest = (space - records) * shards / (others > 0 ? 2 : 1)
    let extents = (0..<cores).map { min(rest / ($0 < shards ? shards : others), 2 * (share + memory) + area) }
    let sizes = (0..<cores).map { $0 < shards ? records : area } + extents.map { $0 / area * area }
    bounds = sizes.reduce(into: [0]) { $0.append($0.last! + $1) }
  }

  /// Bytes that one core may use at most.
  var mostPerCore: Int { records(0).count / 2 }

  /// Where the zones for large values begin, and where all end.
  package var extentsStart: Int { bounds[cores] }
  package var count: Int { bounds[2 * cores] }

  /// A core's zone for tables and small records.
  func records(_ core: Int) -> Range<Int> { bounds[core]..<bounds[core + 1] }

  /// A core's zone for large values.
  func extents(_ core: Int) -> Range<Int> { bounds[cores + core]..<bounds[cores + core + 1] }
}
