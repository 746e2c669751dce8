import Basics

extension Operation {
  /// Logs a change of a key that this node has made as the owner, for the client of another node.
  @inline(never)
  func logIfRelayed(_ result: OperationResult, _ shard: inout Shard) {
    guard isRelayed, kind.isCheckable || kind == .touch, result.status.isSuccess, !result.isReplayed else { return }
    shard.logChange(of: key, isRemoval: kind == .delete, result.revision, from: source, as: "owner")
  }
}
