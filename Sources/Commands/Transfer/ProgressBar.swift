import CommandSupport
import Reactor

/// Shows the progress of an export or import on a terminal.
struct ProgressBar {
  private let isEnabled: Bool
  private let startTime = Clock.monotonic()
  private var line = ProgressLine()

  private static var width: Int { 24 }

  init(isEnabled: Bool = true) { self.isEnabled = isEnabled }

  /// - Parameter fraction: from 0 to 1; nil if the total is unknown.
  mutating func show(fraction: Double?, keys: Int) {
    guard isEnabled else { return }
    let seconds = max(0.001, Double(Clock.monotonic() - startTime) / 1e9)
    line.show(Self.bar(fraction) + "\(counted(keys, "key")), \(Int(Double(keys) / seconds))/s")
  }

  mutating func clear() { line.clear() }

  private static func bar(_ fraction: Double?) -> String {
    guard let fraction = fraction.map({ min(1, $0) }) else { return "" }
    let filled = Int(fraction * Double(width))
    let bar = String(repeating: "#", count: filled) + String(repeating: "-", count: width - filled)
    return "[\(bar)] \(Int(fraction * 100))% "
  }
}
