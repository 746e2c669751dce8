/// Something that an operator should know of, or do, although the node serves.
struct Warning: Equatable {
  /// A word for it, as `/readyz?verbose` begins its line.
  let name: String
  /// What is the matter, and what helps: a sentence or two.
  let text: String
}
