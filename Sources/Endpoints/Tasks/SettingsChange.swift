import Basics
import Engine
import Topology
import Wire

/// A request to change a map's settings. It is applied to the settings that are current when it is proposed.
enum SettingsChange: Equatable {
  /// The map is being deleted.
  case remove
  /// From a snapshot.
  case restore(MapSettings)
  /// The JSON of a PUT, and of a PATCH.
  case replace([UInt8])
  case merge([UInt8])

  /// Reads the body of the operation `setMapSettings`. A patch has the form `{"patch":{…}}`, which older nodes refuse.
  init(frame body: UnsafeRawBufferPointer) {
    self = .replace([UInt8](body))
    guard let document: JSONValue = try? JSONValue(validating: body), document.kind == .object else { return }
    var members = document.members()
    guard let first: JSONMember = members.next(), first.name.isString("patch"), members.next() == nil else { return }
    self = .merge([UInt8](first.value.bytes))
  }

  /// The new settings, with the version of the current ones.
  func applied(to current: MapSettings, _ scratch: inout Scratch) throws(Problem) -> MapSettings {
    var settings: MapSettings = MapSettings()
    switch self {
    case .remove: break
    case .restore(let saved): settings = saved
    case .merge(let json): settings = try MapSettings(scratch.copy(json), over: current)
    case .replace(let json):
      settings.mode = current.mode.whenOmitted
      settings = try MapSettings(scratch.copy(json), over: settings)
    }
    settings.version = current.version
    return settings
  }
}

extension MapSettings.Mode {
  /// What this mode becomes if a request resets it without naming another. That never hides keys.
  var whenOmitted: Self { self == .checked ? .replicated : self }

  /// Whether the keys that were written in another mode are invisible in this one.
  func hidesKeys(of other: Self) -> Bool { whenOmitted != other.whenOmitted }
}
