import CIOUring
import Glibc

/// Creates a ring with all helpful flags that this kernel knows.
enum UringSetup {
  /// Sets of flags, best first; a kernel that doesn't know one answers EINVAL and gets the next.
  private static var flagSets: [UInt32] {
    let base = IORING_SETUP_CLAMP | IORING_SETUP_CQSIZE
    // Linux 6.1
    let deferred = IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN | IORING_SETUP_TASKRUN_FLAG
    return [
      base | IORING_SETUP_SUBMIT_ALL | deferred,
      base | IORING_SETUP_SUBMIT_ALL | IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_COOP_TASKRUN,  // 6.0
      base | IORING_SETUP_SUBMIT_ALL | IORING_SETUP_COOP_TASKRUN,  // 5.19
      base | IORING_SETUP_SUBMIT_ALL,  // 5.18
      base,
    ]
  }

  /// Features that the backend needs to be correct: completions are never dropped, the memory of a submission may be
  /// reused once it is taken, and a wait may have a time limit.
  private static var neededFeatures: UInt32 {
    IORING_FEAT_NODROP | IORING_FEAT_SUBMIT_STABLE | IORING_FEAT_EXT_ARG | IORING_FEAT_FAST_POLL
  }

  /// Makes a ring for the calling thread; 0 or -errno (-ENOSYS also for a kernel without what is needed).
  static func start(_ ring: UnsafeMutablePointer<io_uring>, entries: UInt32, completions: UInt32) -> Int32 {
    var result = -EINVAL
    for flags in flagSets {
      ring.initialize(to: io_uring())
      var parameters = io_uring_params()
      parameters.flags = flags
      parameters.cq_entries = completions
      result = io_uring_queue_init_params(entries, ring, &parameters)
      if result == -EINVAL { continue }
      if result == 0 && parameters.features & neededFeatures != neededFeatures {
        io_uring_queue_exit(ring)
        return -ENOSYS
      }
      return result
    }
    return result
  }

  /// Whether a multishot receive can be told to end after so many bytes (Linux 6.17). The ring must be idle.
  static func limitsReceives(_ ring: UnsafeMutablePointer<io_uring>) -> Bool {
    guard let entry: UnsafeMutablePointer<io_uring_sqe> = io_uring_get_sqe(ring) else { return false }
    io_uring_prep_recv_multishot(entry, -1, nil, 0, 0)
    entry.pointee.flags |= kvd_sqe_buffer_select()
    entry.pointee.receiveLimit = 1
    entry.pointee.user_data = UserData(.ignored, 0).rawValue
    guard io_uring_submit_and_wait(ring, 1) == 1, kvd_cq_ready(ring) == 1 else { return false }
    defer { io_uring_cq_advance(ring, 1) }
    // An older kernel rejects the limit with EINVAL, before it looks at the descriptor.
    return kvd_cq_at(ring, kvd_cq_head(ring)).pointee.res == -EBADF
  }
}

extension io_uring_sqe {
  /// The bytes after which a multishot receive ends; 0 for no limit. Older headers lack the field's name, `optlen`.
  @inline(__always) var receiveLimit: UInt32 {
    get { file_index }
    set { file_index = newValue }
  }
}
