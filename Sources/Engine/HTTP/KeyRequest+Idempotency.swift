import Basics
import ServerWire
import Wire

extension KeyRequest {
  /// Reads the Idempotency-Key field, of at most `limit` bytes.
  package static func readIdempotencyKey(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ operation: UnsafeMutablePointer<Operation>,
    limit: Int
  ) throws(Problem) {
    guard RequestHead.isPresent(head.pointee.idempotencyKey) else { return }
    operation.pointee.options.idempotencyKey = try idempotencyKey(head, bytes, limit: limit)
  }

  /// Returns that field; empty if there is none.
  package static func idempotencyKey(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, limit: Int)
    throws(Problem) -> UnsafeRawBufferPointer
  {
    guard RequestHead.isPresent(head.pointee.idempotencyKey) else {
      return UnsafeRawBufferPointer(start: nil, count: 0)
    }
    guard !head.pointee.idempotencyKey.isEmpty else {
      throw Problem(.invalid, "Idempotency-Key must not be empty.")
    }
    guard Int(head.pointee.idempotencyKey.count) <= limit else { throw .idempotencyKeyTooLong }
    return UnsafeRawBufferPointer(start: bytes, slice: head.pointee.idempotencyKey)
  }
}
