#if THREAD_SANITIZER
  import Reactor

  typealias Mutex = SanitizedMutex
#endif
