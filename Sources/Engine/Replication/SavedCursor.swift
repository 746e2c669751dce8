/// How far a reader has come among the saved results of a partition.
struct SavedCursor: Equatable {
  /// Among those with ordinary keys, and among those of sessions.
  var number: Int = 0
  var serial: Int = 0
}
