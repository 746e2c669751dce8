import CommandSupport
import KVClientCore
import ServerWire
import Wire

/// Has a node delete a prefix or a whole map, in steps that each end well within a request's timeout.
struct KeyDeletion {
  let node: NodeAddress
  let map: String
  /// Nil for the whole map, including its settings.
  let prefix: String?
  var syncs: Bool = false

  /// Adds the deleted keys to `count`. Returns the node's response if it cannot begin, as before 0.5.0.
  func run(count: inout Int) throws -> HTTPResponse? {
    let path: String =
      try mapPath(map) + "?limit=10000" + (prefix.map { "&prefix=" + URLText.encode($0, inQuery: true) } ?? "")
    var progress: ProgressLine = ProgressLine()
    defer { progress.clear() }
    var next: String? = ""
    while let cursor: String = next {
      let target: Target = try node.target((path + "&after=" + URLText.encode(cursor, inQuery: true)).addingSync(syncs))
      var response: HTTPResponse! = try cursor.isEmpty ? target.request("DELETE") : nil
      if let response, [405, 503].contains(response.status) { return response }
      if response?.status ?? 504 == 504 {
        response = try Retry.untilAnswered(wasReached: true) { try target.request("DELETE") }
      }
      next = try response.readJSON(from: node.authority) { result in
        count += Int(result["deleted"]?.integer ?? 0)
        return result["next"]?.plainText
      }
      progress.show("deleting: \(counted(count, "key"))")
    }
    return nil
  }
}
