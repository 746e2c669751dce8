extension Loop {
  /// Creates a loop, on epoll if its ring cannot be created and the options allow that. A successful probe is no
  /// guarantee: the rings of all threads and processes of a user may count against one limit on locked memory.
  ///
  /// - Parameter onFallback: receives the reason.
  package static func make(
    _ options: LoopOptions, waker: Waker, onFallback: (ReactorError) -> Void = { _ in }
  ) throws(ReactorError) -> Loop {
    do {
      return try Loop(options, waker: waker)
    } catch {
      guard options.backend == .ioUring, options.allowsFallback else { throw error }
      onFallback(error)
      var options = options
      options.backend = .epoll
      return try Loop(options, waker: waker)
    }
  }
}
