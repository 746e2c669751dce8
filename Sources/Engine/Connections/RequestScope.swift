/// What an HTTP request may read or change, which decides whether it may overlap the others of its connection.
enum RequestScope: UInt8 {
  /// Single keys or logs, whose partitions keep the order; or no data at all.
  case keys
  /// One key, which it reads without options.
  case keyRead
  /// It reads many partitions: a listing, count, watch or snapshot.
  case spanningRead
  /// It changes many partitions: a deletion, a restore, or a map's settings.
  case spanningWrite

  var isSpanning: Bool { self == .spanningRead || self == .spanningWrite }
}

extension UnsafeMutablePointer where Pointee == Connection {
  /// Whether a request that spans partitions may be pending. The fast paths are closed meanwhile.
  @inline(__always)
  func checkBarrier() -> Bool {
    guard pointee.barrier != nil else { return false }
    if pointee.output.gaps == 0 { pointee.barrier = nil }
    return pointee.barrier != nil
  }

  /// Returns false if a request must wait until all earlier ones are answered. Otherwise it records the request.
  ///
  /// - Precondition: before a request that spans partitions, all earlier ones have left the batch.
  func admits(_ scope: RequestScope) -> Bool {
    guard pointee.output.gaps > 0 else {
      pointee.barrier = scope.isSpanning ? scope : nil
      return true
    }
    guard let barrier: RequestScope = pointee.barrier else { return !scope.isSpanning }
    return barrier == .spanningRead && (scope == .spanningRead || scope == .keyRead)
  }
}
