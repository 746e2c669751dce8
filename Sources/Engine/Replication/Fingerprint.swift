/// What makes two requests with one Idempotency-Key the same: a hash of everything that decides their effect.
package struct Fingerprint: Equatable {
  /// Of all fields, each behind its length or its number: different requests have different ones.
  var value: UInt64 = 0
  /// As nodes of feature level 0 make it and tell each other. They add numbers up, so different requests may have the
  /// same.
  var released: UInt64 = 0
}

extension Fingerprint {
  /// What another node has told, of whichever kind it is.
  init(told: UInt64) { self.init(value: told, released: told) }

  /// Whether a request is the one that this was remembered of. A hash of one kind equals one of the other kind for the
  /// same request alone, as far as 64 bits can tell, so that a retry is known again whoever told its result.
  func isSame(as request: Fingerprint) -> Bool { value == request.value || value == request.released }
}
