#if THREAD_SANITIZER
  import Glibc

  /// Replaces `Mutex` under ThreadSanitizer, which does not see the futex of the standard library's, and would report
  /// all that it guards.
  package final class SanitizedMutex<Value: ~Copyable>: @unchecked Sendable {
    private let handle = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
    private var value: Value

    package init(_ value: consuming sending Value) {
      self.value = value
      pthread_mutex_init(handle, nil)
    }

    deinit {
      pthread_mutex_destroy(handle)
      handle.deallocate()
    }

    /// As `Mutex.withLock`.
    package func withLock<Result: ~Copyable, Failure>(_ body: (inout Value) throws(Failure) -> Result) throws(Failure)
      -> Result
    {
      pthread_mutex_lock(handle)
      defer { pthread_mutex_unlock(handle) }
      return try body(&value)
    }

    /// As `Mutex.withLockIfAvailable`.
    package func withLockIfAvailable<Result>(_ body: (inout Value) -> Result) -> Result? {
      guard pthread_mutex_trylock(handle) == 0 else { return nil }
      defer { pthread_mutex_unlock(handle) }
      return body(&value)
    }
  }
#endif
