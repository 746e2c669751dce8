import ServerWire
import Wire

/// What a starting node has in its data directory, as `/v1/cluster` reports it.
struct SavedData: CustomStringConvertible {
  private let node: String
  private let run: String
  private let keys: Int64?
  /// Of its last change, in milliseconds since 1970.
  private let time: Int64?

  static func list(_ array: JSONValue) -> [SavedData] {
    var list: [SavedData] = []
    var elements = array.elements()
    while let item = elements.next() {
      list.append(
        SavedData(
          node: item["node"]?.plainText ?? "?", run: item["run"]?.plainText ?? "?", keys: item["keys"]?.integer,
          time: item["time"]?.integer))
    }
    return list
  }

  var description: String {
    let size: String = keys.map { ", about \($0) key\($0 == 1 ? "" : "s")" } ?? ""
    return "\(node): run \(run)\(size)" + (time.map { ", last change \(timestamp(UInt64(clamping: $0)))" } ?? "")
  }
}
