import Topology

/// What a core received from one owner, of partitions whose synced set this node has joined since the last line.
struct SyncNews {
  let owner: MemberSlot
  var partitions = 0
  var records = 0
  var bytes = 0
}
