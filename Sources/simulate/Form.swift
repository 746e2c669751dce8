import Simulator

/// What clusters and faults seeds stand for; see `Simulate.usage`.
struct Form: Sendable {
  /// Whether nodes have cores; see `--control`.
  var isWhole = true
  /// Whether seeds have options made to bring out what is wrong with the data plane, instead of a swarm's.
  var isHarsh = false
  /// Whether clients make the simplest requests only; see `--plain`.
  var isPlain = false
  /// Whether most requests are atomic batches; see `--atomic`.
  var isAtomic = false
  /// The kind of ambush that seeds have; see `--ambush`.
  var ambush: Int?
  /// Programs that use the client library; see `--library`.
  var libraries = 0
  /// Whether every seed has a bulk load; see `--bulk`.
  var isBulk = false
  /// Whether whole zones fail; see `--zone-outages`.
  var losesZones = false
  /// Whether nodes join a healthy cluster; see `--joins`.
  var onlyJoins = false
  /// Whether one partial fault lasts for long; see `--partial`.
  var isPartial = false
  /// Its kind, unless each seed draws one.
  var partialKind: PartialFault.Kind?
  /// Whether clusters with data directories stop and start; see `--restarts`.
  var restarts = false
  /// The same with journals; see `--power`.
  var power = false
  /// Whether hosts are in random zones; see `--zones`.
  var hasZones = false
  /// Whether some cores have no partitions; see `--shards`.
  var hasFewShards = false
  /// Whether the seed selects one of `modes`; see `--all-modes`.
  var isMixed = false

  /// The modes of `--all-modes`. Consecutive seeds take turns, so a mode that is listed twice gets twice the share.
  static let modes: [Form] = [
    "", "--control", "--bulk", "--harsh", "--library 3", "", "--control", "--plain", "--atomic", "--ambush 0",
    "", "--control", "--bulk", "--ambush 1", "--library 3 --harsh", "", "--control", "--ambush 2", "--atomic --harsh",
    "", "--control", "--bulk", "--ambush 3", "--ambush 4", "--plain",
    "--zone-outages", "--zones", "--zones --control", "--partial", "--partial", "--restarts", "--restarts",
    "--shards", "--shards --harsh", "--shards --library 3", "--shards --partial", "--shards --restarts",
    "--power", "--shards --power", "--joins",
  ].map { flags in
    var words = flags.split(separator: " ").map(String.init)
    return Form(&words)
  }

  /// The mode in which a seed runs.
  func mode(of seed: UInt64) -> Form { isMixed ? Form.modes[Int(seed % UInt64(Form.modes.count))] : self }

  /// The options of a seed.
  func options(_ seed: UInt64) -> SimulationOptions {
    if isMixed { return mode(of: seed).options(seed) }
    var options: SimulationOptions = isHarsh ? .harsh(seed) : isWhole ? .wholeSwarm(seed) : .swarm(seed)
    if isBulk { options = .bulk(seed) }
    if let ambush { options = .ambushed(ambush, seed) }
    if losesZones { options = .zoneOutages(seed) }
    if onlyJoins { options = .joins(seed) }
    if isPartial { options = .partialFaults(seed, kind: partialKind) }
    if restarts { options = .restarts(seed) }
    if power { options = .powerFailures(seed) }
    if hasFewShards { options.addConnectionCores() }
    if hasZones { options.addZones() }
    if isAtomic { options.transfers = 700 }
    options.libraries = libraries
    return isPlain ? options.plain : options
  }

  /// What was said about the options of seeds.
  var flags: String { (hasFewShards ? "--shards " : "") + modeFlags }

  private var modeFlags: String {
    if losesZones { return "--zone-outages " }
    if onlyJoins { return "--joins " }
    if isPartial { return "--partial " + (partialKind.map { "\($0) " } ?? "") }
    if power { return "--power " }
    if restarts { return "--restarts " }
    let start =
      (hasZones ? "--zones " : "") + (libraries > 0 ? "--library \(libraries) " : "") + (isAtomic ? "--atomic " : "")
    if let ambush { return start + "--ambush \(ambush) " }
    if isBulk { return start + "--bulk " }
    return start + (isWhole ? "" : "--control ") + (isPlain ? "--plain " : "") + (isHarsh ? "--harsh " : "")
  }

  /// Takes what stands before the seed out of the arguments.
  init(_ words: inout [String]) {
    if words.first == "--all-modes" {
      isMixed = true
      words.removeFirst()
      return
    }
    if words.first == "--shards" {
      hasFewShards = true
      words.removeFirst()
    }
    if words.first == "--zone-outages" || words.first == "--joins" {
      (losesZones, onlyJoins) = (words.first == "--zone-outages", words.first == "--joins")
      words.removeFirst()
      return
    }
    if words.first == "--partial" {
      isPartial = true
      words.removeFirst()
      partialKind = PartialFault.Kind.allCases.first { "\($0)" == words.first }
      if partialKind != nil { words.removeFirst() }
      return
    }
    if words.first == "--restarts" || words.first == "--power" {
      (restarts, power) = (true, words.first == "--power")
      words.removeFirst()
      return
    }
    if words.first == "--zones" {
      hasZones = true
      words.removeFirst()
    }
    if words.count > 1, words.first == "--library" {
      libraries = min(max(Int(words[1]) ?? 0, 0), 100)
      words.removeFirst(2)
    }
    if words.first == "--atomic" {
      isAtomic = true
      words.removeFirst()
    }
    if words.first == "--bulk" {
      isBulk = true
      words.removeFirst()
      return
    }
    if words.first == "--control" {
      isWhole = false
      words.removeFirst()
    }
    if words.count > 1, words.first == "--ambush" {
      ambush = Int(words[1]).map { min(max($0, 0), SimulationOptions.ambushKinds - 1) }
      words.removeFirst(2)
    }
    if words.first == "--plain" {
      isPlain = true
      words.removeFirst()
    }
    if words.first == "--harsh" {
      isHarsh = true
      words.removeFirst()
    }
  }
}
