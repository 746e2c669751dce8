/// A binary max-heap. The caller passes the same order to every operation.
@usableFromInline package struct MaxHeap<Element> {
  /// In no particular order.
  @usableFromInline package var elements: [Element] = []

  package init() {}

  /// The number of elements, and the last one in their order.
  @inlinable package var count: Int { elements.count }
  @inlinable package var max: Element? { elements.first }

  /// Adds an element.
  @inlinable package mutating func insert(_ element: Element, by isBefore: (Element, Element) -> Bool) {
    var index: Int = elements.count
    elements.append(element)
    while index > 0, isBefore(elements[(index - 1) / 2], elements[index]) {
      elements.swapAt(index, (index - 1) / 2)
      index = (index - 1) / 2
    }
  }

  /// Removes `max`.
  @inlinable package mutating func popMax(by isBefore: (Element, Element) -> Bool) -> Element? {
    guard !elements.isEmpty else { return nil }
    let last: Int = elements.count - 1
    elements.swapAt(0, last)
    var index: Int = 0
    while case var child = 2 * index + 1, child < last {
      if child + 1 < last, isBefore(elements[child], elements[child + 1]) { child += 1 }
      guard isBefore(elements[index], elements[child]) else { break }
      elements.swapAt(index, child)
      index = child
    }
    return elements.removeLast()
  }
}
