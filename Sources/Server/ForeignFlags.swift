import ArgumentParser

/// Options that other servers have, for what has another name here: each is answered with that name.
struct ForeignFlags: ParsableArguments {
  @Option(name: .customLong("port")) var port: String?
  @Option(name: [.customLong("listen"), .customLong("bind"), .customLong("host"), .customLong("address")])
  var address: String?

  func validate() throws {
    guard let place = port.map({ "0.0.0.0:\($0)" }) ?? address else { return }
    throw ValidationError(
      "There is no --\(port == nil ? "address" : "port"): use --http \(place) for clients, and --peer for other nodes "
        + "(default: 0.0.0.0:3100).")
  }
}
