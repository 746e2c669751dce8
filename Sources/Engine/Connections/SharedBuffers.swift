import Basics
import Wire

/// Reference-counted heap buffers, so that all clients of a core that are sent the same large bytes share one copy.
/// Each buffer counts once in the transit account.
package struct SharedBuffers: ~Copyable {
  /// Identifies the contents of a buffer: the record that it was made from, and whatever else its bytes depend on.
  package struct Key: Hashable {
    /// The record that the content was made from.
    package let revision: Revision
    package let variant: [UInt64]
    /// The pool in which the buffer counts, if any.
    package var pool: BufferPool?

    package init(revision: Revision, variant: [UInt64]) {
      self.revision = revision
      self.variant = variant
    }
  }

  /// One reference to a buffer. Releasing the pin ends it.
  package struct Reference {
    /// The content, valid until the pin is released.
    package let bytes: UnsafeRawBufferPointer
    package let pin: Pin

    package init(bytes: UnsafeRawBufferPointer, pin: Pin) {
      self.bytes = bytes
      self.pin = pin
    }
  }

  private struct Entry {
    let key: Key
    let bytes: UnsafeRawBufferPointer
    /// From `CoreLedger.adopt`.
    let pin: Pin
    var references = 1
  }

  private var entries: [UInt32: Entry] = [:]
  private var ids: [Key: UInt32] = [:]
  private var lastID: UInt32 = 0

  deinit {
    for entry in entries.values { entry.bytes.deallocate() }
  }

  func contains(_ key: Key) -> Bool { ids[key] != nil }

  /// The size of a pin's buffer, divided among all its references.
  func bytesPerReference(_ pin: Pin) -> Int { entries[pin.segment].map { $0.bytes.count / $0.references } ?? 0 }

  /// Another reference to the buffer with this key; nil if there is none.
  package mutating func retain(_ key: Key) -> Reference? {
    guard let id = ids[key] else { return nil }
    entries[id]!.references += 1
    return Reference(bytes: entries[id]!.bytes, pin: Pin(kind: .shared, core: 0, segment: id))
  }

  fileprivate mutating func insert(_ key: Key, _ bytes: UnsafeRawBufferPointer, _ pin: Pin) -> Reference {
    repeat { lastID &+= 1 } while entries[lastID] != nil
    entries[lastID] = Entry(key: key, bytes: bytes, pin: pin)
    ids[key] = lastID
    return Reference(bytes: bytes, pin: Pin(kind: .shared, core: 0, segment: lastID))
  }

  fileprivate mutating func release(_ id: UInt32, _ memory: inout CoreLedger) {
    entries[id]!.references -= 1
    guard let entry = entries[id], entry.references == 0 else { return }
    entries[id] = nil
    ids[entry.key] = nil
    memory.free(entry.bytes, entry.pin)
  }
}

extension Connections {
  /// Takes over a heap block that isn't counted yet. It is freed at once if a buffer with this key exists.
  package mutating func share(_ block: UnsafeRawBufferPointer, as key: SharedBuffers.Key) -> SharedBuffers.Reference {
    share(block, counted: memory.adopt(block, in: key.pool), as: key)
  }

  /// The same for a block that the ledger has adopted or allocated.
  mutating func share(_ block: UnsafeRawBufferPointer, counted pin: Pin, as key: SharedBuffers.Key)
    -> SharedBuffers.Reference
  {
    guard let existing: SharedBuffers.Reference = shared.retain(key) else { return shared.insert(key, block, pin) }
    memory.free(block, pin)
    return existing
  }

  /// Ends one reference to a shared buffer.
  @inline(never)
  mutating func release(shared pin: Pin) { shared.release(pin.segment, &memory) }
}

extension UnsafeRawBufferPointer {
  /// A copy on the heap, which the caller deallocates.
  package func heapCopy() -> UnsafeRawBufferPointer {
    let block = UnsafeMutableRawBufferPointer.allocate(byteCount: count, alignment: 16)
    block.copyMemory(from: self)
    return UnsafeRawBufferPointer(block)
  }
}
