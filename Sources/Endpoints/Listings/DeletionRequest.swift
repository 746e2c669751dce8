import Basics
import Engine
import Topology
import Wire

/// A request to delete the keys with a prefix, or a whole map.
struct DeletionRequest {
  /// Without the mark of a mode; empty for `default`.
  private(set) var map: [UInt8]
  /// Without a prefix, it concerns the whole map. Its cursor belongs to the current step.
  var listing: ListingQuery = ListingQuery(limit: 1)
  var step: Int = 0
  /// The most keys to delete before responding.
  private(set) var limit: Int = .max
  /// Those of each deletion.
  private(set) var options: OperationOptions = OperationOptions()
  /// Nil without an idempotency key.
  private(set) var fence: RetryFence?

  init(_ name: UnsafeRawBufferPointer, _ http: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    map = name.equals("default") ? [] : Array(name)
    guard http.body.isEmpty else { throw Problem(.invalid, "DELETE takes no body. Give the prefix in the query.") }
    var template: Operation = Operation(kind: .delete, key: KeyRef(name))
    try context.readQuery(http.head, http.bytes) { (context, word, value) throws(Problem) in
      if word.equals("prefix") {
        guard !value.isEmpty else { throw .emptyPrefix }
        try listing.read(word, value, &context)
      } else if word.equals("limit") {
        guard let count: Int64 = value.asInteger, count > 0 else {
          throw Problem(.invalid, "limit must be a positive number.")
        }
        limit = Int(count)
      } else if word.equals("after") {
        try resume(at: value)
      } else if word.equals("w") || word.equals("sync") {
        try KeyRequest.read(clusterWord: word, value, &template, &context.turn)
      } else {
        throw context.unknownParameter(word, known: "prefix, limit, after, w and sync")
      }
    }
    options = template.options
    fence = try RetryFence(http, request: [map, listing.prefix, cursor], &context)
    guard listing.prefix.isEmpty else { return }
    if http.head.pointee.hasQuery {
      // Any part of a script's query may be an unset variable.
      let query: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: http.bytes, slice: http.head.pointee.query)
      guard !query.split(separator: UInt8(ascii: "&"), omittingEmptySubsequences: false).contains(where: \.isEmpty)
      else { throw .emptyPrefix }
    }
    try context.connections.access.check(http.entry.connection, .admin, name)
  }

  /// Reads the operation `deleteKeys`.
  init(_ operation: UnsafePointer<Operation>, _ context: inout some TaskHost) throws(Problem) {
    let key: KeyRef = operation.pointee.key
    (map, limit) = (Array(KeyRef.unmarked(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))), 10_000)
    guard key.name.equals("*") || key.name.starts("/") && key.keyCount > 1 else { throw .emptyPrefix }
    listing.prefix = Array(key.name.dropFirst())
    if operation.pointee.hasOptions {
      (options.concern, options.sync) = (operation.pointee.concern, operation.pointee.options.sync)
    }
    try resume(at: operation.pointee.body)
    fence = RetryFence(operation, &context)
  }

  /// The `after` with which the deletion continues: the digit of the step, and the cursor of its listing.
  var cursor: [UInt8] { [UInt8(ascii: "0") + UInt8(step)] + listing.after }

  private mutating func resume(at cursor: UnsafeRawBufferPointer) throws(Problem) {
    guard let digit: UInt8 = cursor.first else { return }
    (step, listing.after) = (Int(digit) - Int(UInt8(ascii: "0")), Array(cursor.dropFirst()))
    guard step >= 0 else { throw .badCursor }
  }
}

extension Problem {
  fileprivate static var emptyPrefix: Problem {
    Problem(.invalid, "Not applied: the prefix is empty. To delete the whole map and its settings, omit it.")
  }
}
