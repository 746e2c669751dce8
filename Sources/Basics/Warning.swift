/// Something that an operator should know of, or do, although the node serves.
package struct Warning: Equatable {
  /// A word for it, as `/readyz?verbose` begins its line.
  package let name: String
  /// What is the matter, and what helps: a sentence or two.
  package let text: String

  package init(name: String, text: String) {
    self.name = name
    self.text = text
  }
}
