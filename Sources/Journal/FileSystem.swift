import ServerWire

/// The file operations on a data directory. They may block.
package protocol FileSystem: AnyObject {
  /// Creates a directory if necessary, locks it until the process ends, and returns the names in it.
  func open(directory: String) throws(StorageError) -> [String]
  /// The bytes of a small file; nil if it cannot be read.
  func read(_ path: String) -> [UInt8]?
  func map(_ path: String) throws(StorageError) -> any FileContents
  /// Creates the file `path.incomplete`.
  func createDraft(_ path: String) throws(StorageError) -> any Draft
  /// Renames a file within its directory, durably.
  func rename(_ path: String, to name: String) throws(StorageError)
  /// Writes the beginning of a file, which is created if necessary. It does not wait for the disk, and ignores errors.
  func writeHint(_ path: String, _ bytes: [UInt8])
  func remove(_ path: String)
  /// Whether a file is known not to exist.
  func isMissing(_ path: String) -> Bool
  /// Opens a file, or creates an empty one. A new name is durable after the next `rename` in its directory.
  func open(file path: String, create: Bool) throws(StorageError) -> any RandomAccessFile
  /// The bytes that can still be written to a directory; nil if that is unknown.
  func freeBytes(in directory: String) -> Int?
}

/// A file that is being written. It is removed when the object is released, unless it was renamed.
package protocol Draft: AnyObject {
  var path: String { get }
  func write(_ bytes: [UInt8]) throws(StorageError)
  func sync() throws(StorageError)
}

/// An open file. It is closed when the object is released.
package protocol RandomAccessFile: AnyObject {
  /// Its size when it was opened.
  var length: Int { get }
  /// Fills the buffer.
  func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) throws(StorageError)
  /// Only for a file that was created. It may grow by some zeros too, which the next call replaces.
  func append(_ bytes: [UInt8]) throws(StorageError)
  /// After a failure, what was written since the last success may be lost even if a later call succeeds.
  func sync() throws(StorageError)
  /// Nothing may be appended afterwards.
  func truncate(to length: Int) throws(StorageError)
  /// Tells the kernel that the file need not stay in the page cache.
  func evictFromCache()
}

extension FileSystem {
  /// A hint may be lost.
  package func writeHint(_ path: String, _ bytes: [UInt8]) {}

  /// Replaces a small file atomically and durably.
  package func replace(_ path: String, with bytes: [UInt8]) throws(StorageError) {
    let draft = try createDraft(path)
    try draft.write(bytes)
    try draft.sync()
    try rename(draft.path, to: path)
  }
}
