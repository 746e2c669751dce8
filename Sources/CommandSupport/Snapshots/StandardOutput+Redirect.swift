import Glibc

extension StandardOutput {
  /// Redirects standard output to a pipe or device, which must not be replaced by a file. Returns false for a regular
  /// file or a new name.
  ///
  /// - Throws: `ClientFailure` if it cannot be opened for writing.
  package static func redirect(toSpecialFile file: String) throws(ClientFailure) -> Bool {
    try DraftFile.refuseForeignLinks(file)
    var status = stat()
    guard stat(file, &status) == 0, status.st_mode & S_IFMT != S_IFREG else { return false }
    let descriptor = open(file, O_WRONLY | O_CLOEXEC)
    guard descriptor >= 0, dup2(descriptor, 1) == 1 else { throw DraftFile.failure(file) }
    if descriptor != 1 { close(descriptor) }
    return true
  }
}
