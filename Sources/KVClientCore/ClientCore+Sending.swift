internal import Wire

// Assigns operations to connections.
extension ClientCore {
  /// Gives operations to connections, as many as these have room for.
  mutating func fill(_ now: UInt64) {
    guard firstOpen != nil else { return }
    if !deferred.isEmpty { sendDeferred(now) }
    guard !waiting.isEmpty else { return }
    var left: [ClientConnection.Tag] = []
    var (count, overtaken) = (0, 0)
    while count < waiting.count, overtaken < Self.maximumOvertaken {
      let tag = waiting[count]
      count += 1
      if let bundle = bundles[tag] {
        overtaken += give(bundle, now, &left)
      } else if !give(tag, now) {
        if jobs[tag]?.operation?.isWaitingWrite == true {
          deferred.append(tag)
        } else {
          left.append(tag)
          overtaken += 1
        }
      }
    }
    waiting.replaceSubrange(..<count, with: left)
  }

  private mutating func sendDeferred(_ now: UInt64) {
    var count: Int = 0
    for tag in deferred {
      guard give(tag, now) else { break }
      count += 1
    }
    deferred.removeFirst(count)
  }

  /// Gives a job to a connection, or finishes it if that is of no use. Returns false if it has to wait.
  mutating func give(_ tag: ClientConnection.Tag, _ now: UInt64) -> Bool {
    guard let job = jobs[tag] else { return true }
    guard let operation = job.operation else {
      finish(tag, .success(ClientAnswer(status: 200)))
      return true
    }
    guard now < job.timeoutEnd else {
      giveUp(tag, "The request timed out.")
      return true
    }
    if operation.version > Greeting.currentVersion, link(speaking: operation.version) == nil {
      let release =
        [Greeting.ringVersion: "0.2.0", Greeting.settingsVersion: "0.3.0", Greeting.syncVersion: "0.4.0"][
          operation.version] ?? "0.5.0"
      let message: String = "This feature requires kvd \(release) or later on all nodes."
      refuse(tag, 503, ClientErrorCode.upgradeRequired.tagging(message))
      return true
    }
    return give(operation, job, tag, now)
  }

  /// Gives an operation to the connection where it belongs; false if that has no room, or if an earlier operation on
  /// the same partition has no answer yet on another one.
  private mutating func give(
    _ operation: borrowing ClientOperation, _ job: Job, _ tag: ClientConnection.Tag, _ now: UInt64
  ) -> Bool {
    let partition = maps.partition(of: operation)
    guard var place = link(for: partition, job, now) else { return false }
    if operation.version > Greeting.currentVersion, links[place].connection.version < operation.version {
      place = link(speaking: operation.version) ?? place
    }
    guard links[place].hasRoom else { return false }
    if operation.isWaitingWrite, !links[place].takesWaitingWrite { return false }
    guard operation.count - operation.valueStart <= links[place].connection.valueLimit else {
      // The node would end the connection.
      refuse(tag, 413, "The value exceeds the node's size limit.")
      return true
    }
    // A reader of changes wants to know of which cluster they are, and that the ring says for certain.
    if operation.isPatient, links[place].connection.hasRing, ring.page.owners.isEmpty { return false }
    guard operation.isPatient || keepsOrder(partition, at: place) else { return false }
    if operation.needsSessionKey, job.key == nil {
      job.reservation = sessions.reserve(1, for: operation)
      job.key = job.reservation?.key
    }
    if operation.isContent, job.mayAskForRevision,
      let minimum = writes.minimum(partition, at: links[place].node, in: ring), !maps.isCache(operation)
    {
      job.asksForRevision = true
      links[place].connection.add(operation.asking(for: minimum), tag, in: partition)
    } else if let end: UInt64 = job.waitEnd {
      links[place].connection.add(operation.withWriteWait(end - min(end, now)), tag, in: partition, key: job.key)
    } else if job.timeoutEnd != .max {
      // A retry only gets the remaining time, so that no worker's result is applied after the timeout.
      links[place].connection.add(operation.withWorkerTimeout(UInt32(job.timeoutEnd - now)), tag, in: partition)
    } else {
      links[place].connection.add(operation, tag, in: partition, key: job.key)
    }
    return true
  }

  /// Whether the next operation on a partition may go to this connection: all before it have an answer, or are there.
  mutating func keepsOrder(_ partition: PartitionID, at place: Int) -> Bool {
    let last = lastLink[Int(partition.rawValue)]
    guard last != links[place].number else { return true }
    guard !links.contains(where: { $0.number == last && $0.connection.isBusy(partition) }) else { return false }
    lastLink[Int(partition.rawValue)] = links[place].number
    return true
  }

  /// The connection to a partition's owner; another one if there is none.
  mutating func link(for partition: PartitionID, _ now: UInt64) -> Int? {
    guard let owner = ring.owner(of: partition) else { return firstOpen }
    if let link = ring.links[owner] { return link }
    if now >= ring.notBefore[owner] { connect(to: owner, now) }
    return firstOpen
  }

  /// Any connection with at least this protocol version.
  private func link(speaking version: UInt16) -> Int? { links.firstIndex { $0.connection.version >= version } }

  /// Like `link(for:_:)`, but another one also if its node has just refused the operation.
  private mutating func link(for partition: PartitionID, _ job: borrowing Job, _ now: UInt64) -> Int? {
    guard let first = link(for: partition, now) else { return nil }
    guard job.refusedBy == links[first].number else { return first }
    let others = links.indices.filter { $0 != first && links[$0].isUsable }
    return others.isEmpty ? first : others[job.attempts % others.count]
  }
}
