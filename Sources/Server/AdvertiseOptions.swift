import CommandSupport
import Engine
import Topology
import Wire

/// The settings `--advertise` and `--advertise-binary`.
struct AdvertiseOptions {
  private struct Address {
    let host: String
    /// Nil for the port that the node listens on.
    let port: UInt16?

    func text(defaultPort: UInt16) -> String { "\(host):\(port ?? defaultPort)" }
  }

  static let names = ["advertise", "advertise-binary"]

  private let http: Address?
  private let binary: Address?

  init(_ values: [String: String]) throws(SettingError) {
    http = try Self.parse(values["advertise"], option: "advertise")
    binary =
      try Self.parse(values["advertise-binary"], option: "advertise-binary")
      ?? http.map { Address(host: $0.host, port: nil) }
  }

  /// The addresses of a node that listens on these ports.
  func addresses(httpPort: UInt16, peerPort: UInt16) -> AdvertisedAddresses {
    var addresses = AdvertisedAddresses()
    addresses.http = http?.text(defaultPort: httpPort) ?? ""
    addresses.binary = binary?.text(defaultPort: peerPort) ?? ""
    return addresses
  }

  private static func parse(_ text: String?, option: String) throws(SettingError) -> Address? {
    guard let text, !text.isEmpty else { return nil }
    let invalid = SettingError(
      sentence: "--\(option) takes one host or host:port that clients can reach, such as n1.example.com, "
        + "203.0.113.7:8080 or [2001:db8::7], not \"\(text)\".")
    guard let list = try? JoinTargets(parsing: text, defaultPort: 1), list.targets.count == 1,
      list.targets[0].ports.count == 1
    else { throw invalid }
    let host =
      switch list.targets[0].host {
      case .v4(let number): PeerAddress(v4: number, port: 1).host
      case .v6(let high, let low): String("\(PeerAddress(high: high, low: low, port: 1))".dropLast(2))
      case .name(let name): name
      }
    guard host != "0.0.0.0", host != "[::]" else { throw invalid }
    let maximumHost = AdvertisedAddresses.maximumLength - ":65535".utf8.count
    guard host.utf8.count <= maximumHost else {
      throw SettingError(sentence: "--\(option): the host name is longer than \(maximumHost) bytes.")
    }
    let hasPort = text.reversed().prefix { $0 != "]" }.contains(":")
    return Address(host: host, port: hasPort ? list.targets[0].ports.lowerBound : nil)
  }
}
