import Basics
import Wire

// What the core asks of keys and records beyond the store's own words.
extension KeyRef {
  /// The partition that holds the key.
  @inline(__always) package var partition: PartitionID { PartitionID(hash: hash) }
}

extension RecordView {
  /// The content type as a writer takes it; its literal points into the record.
  @inline(__always) package var contentType: RecordContentType {
    let code = contentTypeCode
    return code != RecordLayout.literalContentType ? RecordContentType(code: code) : writtenContentType
  }
}

extension StagedValue {
  /// The hash of the value so far.
  var valueHash: UInt64 { stream.digest() }
}

extension Store {
  /// Pins the segment that holds this part of a record's value.
  mutating func pin(_ value: UnsafeRawBufferPointer) -> UInt32 {
    let start = Int(bitPattern: value.baseAddress.unsafelyUnwrapped)
    return pin(RecordView(UnsafeRawPointer(bitPattern: start & ~7).unsafelyUnwrapped))
  }

  /// Why a value of so many bytes cannot be received. A replicated cache frees evicted records a moment later, so its
  /// refusal is retriable unless the value is too large for that.
  func refusal(_ error: StoreError, staging bytes: Int) -> Problem {
    let isTransient = error == .full && isReplicated && isEvicting && PageAllocator.pages(bytes) < largestEvictingValue
    return isTransient ? .makingRoom : Problem(error)
  }
}

extension Problem {
  /// Why the store refused a write.
  init(_ error: StoreError) {
    switch error {
    case .full: self = .full
    case .replicaFull: self = .copyFull
    case .overQuota:
      self = Problem(.outOfMemory, "Not applied: the map has reached its quota. Delete keys, or raise the quota.")
    case .collision: self = .collision
    case .tooLarge: self = .valueTooLarge
    }
  }
}
