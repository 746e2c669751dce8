import CommandSupport
import Load
import Reactor
import Wire

extension KeyOwners {
  /// Asks a node; one that is alone owns all.
  ///
  /// - Throws: `ReactorError` or `ClientFailure`, with a sentence for people.
  init(asking target: LoadTarget) throws {
    let answer = try Target("\(target.httpURL)/v1/ring").request("GET", patience: 10)
    let ring = try answer.body.withUnsafeBytes { bytes in
      guard answer.status == 200, let ring = try? JSONValue(validating: bytes) else {
        throw ClientFailure(description: "\(target.name) did not report its partition owners.")
      }
      return Ring(ring)
    }
    guard ring.owners.count == partitionCount else {
      self.init(addresses: target.addresses, owners: [Int16](repeating: 0, count: partitionCount))
      return
    }
    var addresses: [SocketAddress] = []
    var places: [String: Int16] = [:]
    let owners: [Int16] = try ring.owners.map { owner in
      guard let owner, let http = ring.addresses[owner] else { return -1 }
      if let place = places[owner] { return place }
      addresses.append(try SocketAddress.parse(http))
      places[owner] = Int16(addresses.count - 1)
      return Int16(addresses.count - 1)
    }
    guard !addresses.isEmpty else { throw ClientFailure(description: "No partition has an owner.") }
    self.init(addresses: addresses, owners: owners)
  }

  /// What `/v1/ring` says, as far as it is of use here; of a node that is alone, nothing.
  private struct Ring {
    /// HTTP addresses by the nodes' names.
    var addresses: [String: String] = [:]
    /// Names, by partition.
    var owners: [String?] = []

    init(_ object: JSONValue) {
      if let nodes = object["nodes"] {
        var elements = nodes.elements()
        while let node = elements.next() {
          if let name = node["name"]?.plainText { addresses[name] = node["http"]?.plainText }
        }
      }
      guard let partitions = object["partitions"] else { return }
      var elements = partitions.elements()
      while let partition = elements.next() { owners.append(partition["owner"]?.plainText) }
    }
  }
}
