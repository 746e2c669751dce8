import KVClient
import TLS

/// The first argument of the driver.
struct Options: Decodable, Sendable {
  let http: [String]?
  let peer: [String]?
  let timeout: Int?
  let token: String?
  let ca: String?
  let ingress: Bool?
  let idempotent: Bool?

  var configuration: KVClient.Configuration {
    let scheme: String = ca == nil ? "http://" : "https://"
    let addresses: [String]? = ingress == true ? http?.map { $0.contains("://") ? $0 : scheme + $0 } : peer
    var configuration: KVClient.Configuration = KVClient.Configuration(join: addresses ?? [])
    configuration.timeout = .milliseconds(timeout ?? 10_000)
    configuration.token = token ?? ""
    configuration.isIdempotent = idempotent ?? true
    // This is what `KVTLS` does, which exists only in builds with the trait.
    configuration.encryption = ca.map { path in
      let files: ClientFiles = ClientFiles(authorities: path, certificate: nil, key: nil)
      return ClientEncryption(serverName: nil) { try TLSSession(connecting: files.context(), serverName: $0) }
    }
    return configuration
  }
}

/// A line of input. Each operation uses some of the fields.
struct Request: Decodable, Sendable {
  let id: Int
  let op: String
  let map, log, key, value, read, concern, `if`, by, max, prefix, mode, to, amount, type: String?
  let ttl: Int?
  let keys: [String]?
  let values: [String: String]?
  let patch: JSON?
  /// A key for `transfer`, and a position for `follow`.
  let from: JSON?

  var readLevel: KVReadLevel { ["committed": .committed, "linearizable": .linearizable][read] ?? .local }
  var writeConcern: KVConcern { ["all": .all, "synced": .synced][concern] ?? .majority }
  var condition: KVCondition? { `if`.map { $0 == "absent" ? .absent : .revision(KVRevision($0)!) } }
  var timeToLive: Duration? { ttl.map { .milliseconds($0) } }
}

/// A JSON value whose numbers are integers.
enum JSON: Codable, Sendable {
  case null
  case bool(Bool)
  case number(Int)
  case string(String)
  case array([JSON])
  case object([String: JSON])

  init(_ text: String?) { self = text.map(JSON.string) ?? .null }

  init(from decoder: any Decoder) throws {
    let container: any SingleValueDecodingContainer = try decoder.singleValueContainer()
    if container.decodeNil() {
      self = .null
    } else if let value: Bool = try? container.decode(Bool.self) {
      self = .bool(value)
    } else if let value: Int = try? container.decode(Int.self) {
      self = .number(value)
    } else if let value: String = try? container.decode(String.self) {
      self = .string(value)
    } else if let value: [JSON] = try? container.decode([JSON].self) {
      self = .array(value)
    } else {
      self = .object(try container.decode([String: JSON].self))
    }
  }

  func encode(to encoder: any Encoder) throws {
    var container: any SingleValueEncodingContainer = encoder.singleValueContainer()
    switch self {
    case .null: try container.encodeNil()
    case .bool(let value): try container.encode(value)
    case .number(let value): try container.encode(value)
    case .string(let value): try container.encode(value)
    case .array(let value): try container.encode(value)
    case .object(let value): try container.encode(value)
    }
  }
}

extension KVError {
  /// The fields of the line that reports this error.
  var fields: [String: JSON] {
    let common: [String: JSON] = ["code": .string(codeName), "message": .string(description)]
    let own: [String: JSON] =
      switch self {
      case .refused(let status, _): ["error": .string("refused"), "status": .number(status)]
      case .unavailable: ["error": .string("unavailable")]
      case .unknownOutcome: ["error": .string("unknown")]
      }
    return common.merging(own) { $1 }
  }
}
