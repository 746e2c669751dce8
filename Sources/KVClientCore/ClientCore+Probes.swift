internal import Wire

// Leaves nodes that are cut off from their cluster. See `LinkHealth`.
extension ClientCore {
  /// The tag of a probe, which no caller has.
  static var probeTag: ClientConnection.Tag { .max - 1 }

  /// Remembers a map that the token may read.
  mutating func noteScope(of operation: borrowing ClientOperation) {
    guard probedMap == nil else { return }
    probedMap = operation.bytes.withUnsafeBytes {
      let view: OperationView = OperationView($0.baseAddress!)
      // The prefixes of a token apply to maps and logs alike.
      return [UInt8](view.operation.concernsLog ? view.record.key : view.record.map)
    }
  }

  /// Schedules and sends probes.
  mutating func probeLinks(_ now: UInt64) {
    for link in links.indices where links[link].connection.hasRing {
      if links[link].callerPending > 0 { links[link].health.noteBusy(now: now) }
      guard now >= links[link].health.due else { continue }
      links[link].health.noteSent(now: now)
      // A node lists a partition of its own without asking others.
      let partition: Int = ring.partition(ownedBy: links[link].node) ?? 0
      if let map: [UInt8] = probedMap, let probe: ClientOperation = LinkHealth.probe(map: map, partition: partition) {
        links[link].connection.addUnordered(probe, Self.probeTag)
        links[link].ownPending += 1
      } else {
        links[link].health.noteResult(isCutOff: nil, now: now)
        reconnect()
      }
    }
  }

  /// Takes the result of a probe.
  mutating func takeProbe(_ result: ClientAnswer, from link: Int, now: UInt64) {
    let isCutOff: Bool = result.isCutOff || result.status == 503 || result.status == 504
    if isCutOff, links[link].callerPending > 0, links.contains(where: { links[link].health.isOutlasted(by: $0.health) })
    {
      effects.append(.disconnect(link: links[link].number))
      return leave(link, "The node cannot reach its cluster.", now: now)
    }
    if result.status == 400 || result.status == 403, !token.isEmpty { probedMap = nil }
    let wasCutOff: Bool = links[link].health.isCutOff
    links[link].health.noteResult(isCutOff: isCutOff, now: now)
    if isCutOff, links[link].callerPending > 0, let since: UInt64 = links[link].health.cutOffAt {
      for other in links.indices where links[other].isUsable && links[other].health.confirmedAt ?? 0 < since {
        links[other].health.schedule(at: now)
      }
    }
    guard isCutOff != wasCutOff else { return }
    ring.note(links[link].node, isCutOff: isCutOff)
    if isCutOff { spares.reset() }
    reconnect()
  }
}
