import Simulator

/// The mode in which seeds run; see `Simulate.usage`.
struct Form: Sendable {
  private typealias Generator = @Sendable (UInt64) -> SimulationOptions

  /// The arguments that select this mode, each followed by a space.
  private(set) var flags: String = ""
  /// Nil for `--all-modes`.
  private var generator: Generator?
  private var hasFewShards: Bool = false

  /// The focused modes that take no argument.
  private static let generators: [String: Generator] = [
    "--control": { .swarm($0) }, "--dense": { .wholeSwarm($0) }, "--harsh": { .harsh($0) },
    "--zone-outages": { .zoneOutages($0) }, "--joins": { .joins($0) }, "--restarts": { .restarts($0) },
    "--power": { .powerFailures($0) }, "--split": { .mistakenRecovery($0) }, "--pause": { .missedPause($0) },
    "--clock": { .wrongClock($0) }, "--one-crash": { .singleFailure($0) },
  ]

  /// The modes of `--all-modes`. Consecutive seeds take turns.
  static let modes: [Form] =
    (generators.keys.sorted() + (0..<SimulationOptions.ambushKinds).map { "--ambush \($0)" } + [
      "--partial", "--shards --dense", "--shards --harsh", "--shards --partial", "--shards --restarts",
      "--shards --power",
    ]).map { Form(flags: $0) }

  /// Whether nodes have cores.
  var isWhole: Bool { options(0).cores > 0 }

  /// The mode in which a seed runs.
  func mode(of seed: UInt64) -> Form { generator == nil ? Form.modes[Int(seed % UInt64(Form.modes.count))] : self }

  /// The options of a seed.
  func options(_ seed: UInt64) -> SimulationOptions {
    guard var options: SimulationOptions = generator?(seed) else { return mode(of: seed).options(seed) }
    if hasFewShards { options.addConnectionCores() }
    return options
  }

  init(flags: String) {
    var words: [String] = flags.split(separator: " ").map(String.init)
    self.init(&words)
  }

  /// Removes the leading arguments that select a mode. Invalid ones remain.
  init(_ words: inout [String]) {
    let all: [String] = words
    var rest: [String] = words.first == "--shards" ? Array(words.dropFirst()) : words
    if words.first == "--all-modes" {
      words.removeFirst()
    } else if let focused: Generator = Form.takeFocusedMode(&rest) {
      (generator, hasFewShards, words) = (focused, all.first == "--shards", rest)
    } else {
      var enabled: Set<Feature> = Form.takeFeatures("--with", &words)
      let disabled: Set<Feature> = Form.takeFeatures("--without", &words)
      enabled.formUnion(Form.takeFeatures("--with", &words))
      generator = { [enabled] in .mixed($0, with: enabled, without: disabled) }
    }
    flags = all.dropLast(words.count).map { $0 + " " }.joined()
  }

  private static func takeFocusedMode(_ words: inout [String]) -> Generator? {
    guard !words.isEmpty else { return nil }
    let flag: String = words.removeFirst()
    switch flag {
    case "--partial":
      let kind: PartialFault.Kind? = PartialFault.Kind.allCases.first { "\($0)" == words.first }
      if kind != nil { words.removeFirst() }
      return { .partialFaults($0, kind: kind) }
    case "--ambush":
      guard let kind: Int = Int(words.first ?? ""), (0..<SimulationOptions.ambushKinds).contains(kind) else {
        return nil
      }
      words.removeFirst()
      return { .ambushed(kind, $0) }
    default: return generators[flag]
    }
  }

  private static func takeFeatures(_ flag: String, _ words: inout [String]) -> Set<Feature> {
    guard words.count > 1, words[0] == flag else { return [] }
    let features: [Feature?] = words[1].split(separator: ",").map { Feature(rawValue: String($0)) }
    guard !features.contains(nil) else { return [] }
    words.removeFirst(2)
    return Set(features.compactMap { $0 })
  }
}
