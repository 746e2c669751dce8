import Basics
import ServerWire
import Topology
import Wire

extension KeyRequest {
  /// Adds a put's `Content-Encoding` to its content type, and refuses every other field that changes a write's meaning.
  @inline(never)
  static func storeEncoding(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ operation: UnsafeMutablePointer<Operation>,
    _ shard: inout Shard
  ) throws(Problem) {
    guard head.pointee.unserved == .contentEncoding, operation.pointee.kind == .put else {
      throw Problem(head.pointee.unserved)
    }
    guard RequestHead.isPresent(head.pointee.ifMatch) || head.pointee.field("if-unmodified-since", in: bytes) == nil
    else { throw Problem(UnservedField.unmodifiedSince) }
    guard shard.cluster.permits(.standardHTTP) else { throw .needs(.standardHTTP) }
    let encoding: [UInt8] = Array(head.pointee.lines("content-encoding", in: bytes).joined(separator: ", ".utf8))
    guard !encoding.contains(UInt8(ascii: ";")) else {
      throw Problem(.invalid, "Content-Encoding takes no parameters.")
    }
    var type: [UInt8] = Array(UnsafeRawBufferPointer(start: bytes, slice: head.pointee.contentType))
    if type.isEmpty { type = Array("application/octet-stream".utf8) }
    operation.pointee.contentType = try contentType(
      shard.turn.scratch.copy(type + StoredEncoding.parameter.description.utf8 + encoding))
  }
}
