/// A set of objects that are visited in rounds, in a deterministic order. Insertion and removal take constant time, and
/// never make a round skip or repeat an element.
struct Roster<Element: AnyObject> {
  private(set) var elements: [Element] = []
  private var indices: [ObjectIdentifier: Int] = [:]
  /// The elements before this index have been visited in the current round.
  private var cursor: Int = 0

  var count: Int { elements.count }
  var isEmpty: Bool { elements.isEmpty }
  var isRoundComplete: Bool { cursor == elements.count }

  /// Adds an element that is not in the set.
  mutating func insert(_ element: Element) {
    indices[ObjectIdentifier(element)] = elements.count
    elements.append(element)
  }

  /// Removes an element, if it is in the set.
  mutating func remove(_ element: Element) {
    guard var gap: Int = indices.removeValue(forKey: ObjectIdentifier(element)) else { return }
    if gap < cursor {
      cursor -= 1
      move(from: cursor, to: gap)
      gap = cursor
    }
    move(from: elements.count - 1, to: gap)
    elements.removeLast()
  }

  private mutating func move(from source: Int, to destination: Int) {
    guard source != destination else { return }
    elements[destination] = elements[source]
    indices[ObjectIdentifier(elements[destination])] = destination
  }

  mutating func startRound() { cursor = 0 }

  /// Returns the next element of the round, or nil at its end.
  mutating func next() -> Element? {
    guard !isRoundComplete else { return nil }
    cursor += 1
    return elements[cursor - 1]
  }

  /// Returns the next element, starting a new round if necessary.
  mutating func cycle() -> Element? {
    if isRoundComplete { startRound() }
    return next()
  }
}
