import ServerWire
import Wire

extension Target {
  /// Gets a snapshot piece by piece, to its end.
  ///
  /// - Throws: `ReactorError` or `ClientFailure`, also if the snapshot breaks off, and what `receive` throws.
  package func downloadSnapshot(_ receive: ([UInt8]) throws -> Void) throws {
    var framing = SnapshotFraming()
    let response = try withoutActuallyEscaping(receive) { receive in
      // Longer than a node looks for the owner of a partition.
      try request("GET", patience: ClientTimeout.configured() ?? 90) { bytes in
        framing.consume(bytes)
        try receive(bytes)
      }
    }
    guard response.status == 200 else { throw response.failure(from: address) }
    guard framing.isComplete else {
      throw ClientFailure(description: "the snapshot from \(address) was truncated. Retry, or use another node.")
    }
  }
}
