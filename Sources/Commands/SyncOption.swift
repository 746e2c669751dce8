import ArgumentParser

/// `--sync` of the commands that write.
struct SyncOption: ParsableArguments {
  @Flag(name: .customLong("sync"), help: "Wait until a majority of the copies is on disk. Requires --data-dir.")
  var isOn = false

  /// The value of the query parameter; nil to omit it, since nodes before 0.4.0 reject it.
  var parameter: String? { isOn ? "true" : nil }
}

extension JSONObjectWriter {
  /// Adds `sync` to an operation of a batch. Nodes of 0.1.0 reject that, but would ignore it in the batch's query.
  mutating func add(sync: Bool) { if sync { add("sync", json: "true".utf8) } }
}

extension String {
  /// This request target, with `sync=true` added to its query if `syncs`.
  func addingSync(_ syncs: Bool) -> String { syncs ? self + (contains("?") ? "&" : "?") + "sync=true" : self }
}
