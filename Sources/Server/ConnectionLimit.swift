/// Divides the limit on open files, so that connections never take the descriptors that saving needs.
struct ConnectionLimit {
  /// Connections beyond this number get 503, and stay open until the client has read it.
  let served: Int
  /// Connections beyond this number are closed at once.
  let open: Int

  init(wanted: Int, files: Int, cores: Int) {
    open = max(18, files - 32 - 8 * cores)
    served = min(wanted, open - min(open / 8, 1024))
  }
}
