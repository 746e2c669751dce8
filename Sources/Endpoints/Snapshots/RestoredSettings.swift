import Topology

/// A map's settings in a snapshot.
///
/// Its quota and `sync` could refuse the snapshot's own data. Until that is written, the map therefore gets
/// *provisional* settings without them. A reserved quota marks these, so that a repeated restore completes them and
/// keeps those of an operator.
struct RestoredSettings {
  /// Empty for the default map.
  let name: [UInt8]
  var saved: MapSettings
  /// Whether the map is known to have no keys that the saved mode would hide.
  var isEmpty: Bool = false

  /// In bytes; more than any cluster has.
  private static var provisionalQuota: UInt64 { 999_999_999_999_999 }

  /// What the map has after the restore; nil if it keeps its current settings.
  func final(over current: MapSettings, replaces: Bool) -> MapSettings? {
    // A deleted map keeps its entry and version, so only the values show whether it has settings.
    var settings: MapSettings = current.isDefault || replaces ? saved : current
    if settings.quota == Self.provisionalQuota {
      (settings.quota, settings.syncs) = (saved.quota, settings.syncs || saved.syncs && settings.mode != .cache)
    }
    settings.version = current.version
    return settings == current ? nil : settings
  }

  /// The settings under which the data is written. Clients keep their synced writes wherever those can succeed.
  static func provisional(_ final: MapSettings, canSync: Bool) -> MapSettings {
    guard final.quota > 0 || final.syncs && !canSync else { return final }
    var settings: MapSettings = final
    (settings.quota, settings.syncs) = (provisionalQuota, final.syncs && canSync)
    return settings
  }
}
