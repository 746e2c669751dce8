/// What browsers get for `GET /`.
package struct BrowserPage {
  /// The whole page, in memory that is there as long as the process.
  package var body: UnsafeRawBufferPointer
  /// Its strong entity tag (RFC 9110, section 8.8.3), with quotes.
  package var tag: String
  /// The directives of Content-Security-Policy, at most 512 bytes.
  package var policy: String

  /// Makes a page of its parts.
  package init(body: UnsafeRawBufferPointer, tag: String, policy: String) {
    precondition(policy.utf8.count <= 512 && tag.utf8.count <= 64, "too long a field for a page")
    self.body = body
    self.tag = tag
    self.policy = policy
  }
}
