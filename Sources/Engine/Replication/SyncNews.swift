import Topology

/// What a core received from one owner, of partitions whose synced set this node has joined since the last line.
/// `records` and `bytes` are the size of these copies, including what the node already had.
struct SyncNews {
  let owner: MemberSlot
  var partitions = 0
  var records = 0
  var bytes = 0
}
