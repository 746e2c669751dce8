import Basics
import CDashboard
import CSodium
import Wire

extension BrowserPage {
  /// The dashboard: the files of `Sources/CDashboard/page` in one page.
  ///
  /// Style and script are in the page itself, and its policy permits them by their digests. `'self'` wouldn't do: what
  /// users store comes from here, too.
  ///
  /// What it returns is in memory that is never freed: call it once.
  static func dashboard() -> BrowserPage {
    let markup = UnsafeRawBufferPointer(kvd_dashboard_markup())
    let style = UnsafeRawBufferPointer(kvd_dashboard_style())
    let script = UnsafeRawBufferPointer(kvd_dashboard_script())
    var text: [UInt8] = []
    for line in markup.split(separator: UInt8(ascii: "\n")) {
      if line.elementsEqual("<style></style>".utf8) {
        text += [UInt8]("<style>".utf8) + style + [UInt8]("</style>".utf8)
      } else if line.elementsEqual("<script type=\"module\"></script>".utf8) {
        text += [UInt8]("<script type=\"module\">".utf8) + script + [UInt8]("</script>".utf8)
      } else {
        text += line
      }
      text.append(UInt8(ascii: "\n"))
    }
    let body = UnsafeMutableRawBufferPointer.allocate(byteCount: text.count, alignment: 64)
    body.copyBytes(from: text)
    return BrowserPage(
      body: UnsafeRawBufferPointer(body), tag: "\"\(digest(UnsafeRawBufferPointer(body)))\"",
      policy: "default-src 'none'; script-src 'sha256-\(digest(script))'; style-src 'sha256-\(digest(style))'; "
        + "img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
  }

  /// SHA-256 in base64.
  private static func digest(_ bytes: UnsafeRawBufferPointer) -> String {
    var text: [UInt8] = []
    withUnsafeTemporaryAllocation(byteCount: 32, alignment: 8) { room in
      kvd_sha256(bytes.baseAddress, bytes.count, room.baseAddress)
      Base64.append(UnsafeRawBufferPointer(room), to: &text)
    }
    return String(decoding: text, as: UTF8.self)
  }
}

extension UnsafeRawBufferPointer {
  fileprivate init(_ text: kvd_dashboard_text) { self.init(start: text.bytes, count: text.count) }
}
