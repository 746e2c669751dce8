import Topology

extension ControlPlane {
  /// Asks for a map's settings, for as long as they are what whoever asks knew, and at most as often as there is room
  /// for.
  package func setMap(_ entry: MapEntry, now: UInt64) {
    mapRequests.removeAll { $0.name == entry.name }
    if mapRequests.count == ClusterLimits.mapRequests { mapRequests.removeFirst() }
    mapRequests.append(entry)
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }

  /// Those that are done, or can't be any more, are asked for no longer.
  func forgetMapRequests() {
    guard !mapRequests.isEmpty, let topology else { return }
    mapRequests.removeAll { topology.position(for: $0) == nil }
  }
}
