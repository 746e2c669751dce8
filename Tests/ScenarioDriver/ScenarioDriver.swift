import Foundation
import KVClient
import Synchronization

/// The scenario driver of the Swift library, as specified in `Clients/README.md`.
@main actor ScenarioDriver {
  private static let output: Mutex<FileHandle> = Mutex(.standardOutput)

  private let configuration: KVClient.Configuration
  private var connection: Task<KVClient, any Error>?
  private var replicas: [String: Task<KVReplica<String>, any Error>] = [:]
  private var leases: [[String]: KVLease] = [:]

  private init(_ configuration: KVClient.Configuration) { self.configuration = configuration }

  static func main() throws {
    let options: Options = try JSONDecoder().decode(Options.self, from: Data(CommandLine.arguments[1].utf8))
    let driver: ScenarioDriver = ScenarioDriver(options.configuration)
    while let line: String = readLine() {
      let request: Request = try JSONDecoder().decode(Request.self, from: Data(line.utf8))
      Task.detached { await driver.serve(request) }
    }
    Task.detached {
      try? await driver.connection?.value.close()
      // The lock keeps the last line of output whole.
      output.withLock { _ in exit(0) }
    }
    dispatchMain()
  }

  private static func write(_ fields: [String: JSON], for request: Request) {
    let line: Data = try! JSONEncoder().encode(fields.merging(["id": .number(request.id)]) { $1 })
    output.withLock { $0.write(line + [UInt8(ascii: "\n")]) }
  }

  private func serve(_ request: Request) async {
    do {
      Self.write(["result": try await execute(request, client())], for: request)
    } catch let error as KVError {
      Self.write(error.fields, for: request)
    } catch let error as KVPartialError {
      Self.write(error.errors.first!.value.fields, for: request)
    } catch {
      fatalError("Unexpected error in \(request.op): \(error)")
    }
  }

  /// A client cannot be created without a node, so each request tries until there is one.
  private func client() async throws -> KVClient {
    let attempt: Task<KVClient, any Error> = connection ?? Task { try await KVClient(configuration: configuration) }
    connection = attempt
    do { return try await attempt.value } catch {
      if connection == attempt { connection = nil }
      throw error
    }
  }

  private func execute(_ request: Request, _ kv: KVClient) async throws -> JSON {
    let (map, key): (KVMap<String>, String) = (kv.map(request.map ?? "default"), request.key ?? "")
    switch request.op {
    case "replica": return .object(try await replica(of: map).dictionary.mapValues(JSON.string))
    case "is_stale": return .bool(try await replica(of: map).isStale)
    case "lock":
      let lease: KVLease = try await map.lock(key, ttl: request.timeToLive!).acquire()
      leases[[map.name, key]] = lease
      return .string(lease.revision.description)
    case "is_held": return .bool(leases[[map.name, key]]!.isHeld)
    case "unlock": try await leases.removeValue(forKey: [map.name, key])!.release()
    case "append": return .number(try await kv.log(request.log!).append(request.value!))
    case "follow", "watch", "handle": try await Self.stream(request, map, kv.log(request.log ?? ""))
    default: return try await Self.call(request, map, key)
    }
    return .null
  }

  private func replica(of map: KVMap<String>) async throws -> KVReplica<String> {
    if replicas[map.name] == nil { replicas[map.name] = Task { try await map.replica() } }
    return try await replicas[map.name]!.value
  }

  private static func call(_ request: Request, _ map: KVMap<String>, _ key: String) async throws -> JSON {
    switch (request.op, request.from) {
    case ("get", _) where request.timeToLive != nil:
      return JSON(try await map.get(key, touch: request.timeToLive!)?.value)
    case ("get", _): return JSON(try await map.get(key, read: request.readLevel)?.value)
    case ("set", _):
      let revision: KVRevision = try await map.update(
        key, to: request.value!, if: request.condition, concern: request.writeConcern, ttl: request.timeToLive)
      return .string(revision.description)
    case ("delete", _): return .bool(try await map.remove(key))
    case ("touch", _): return .bool(try await map.touch(key, ttl: request.timeToLive!))
    case ("delete_prefix", _): return .number(try await map.removeAll(prefix: request.prefix!))
    case ("increment", _):
      return .string(String(try await map.increment(key, by: Int(request.by!)!, max: request.max.flatMap { Int($0) })))
    case ("get_many", _): return .array(try await map.values(for: request.keys!).map { JSON($0) })
    case ("set_many", _): try await map.update(request.values!)
    case ("merge", _): try await map.merge(key, request.patch!)
    case ("keys", _):
      return .array(try await map.keys(prefix: request.prefix!).reduce(into: []) { $0.append(.string($1)) })
    case ("configure", _): try await map.configure(KVMapSettings(mode: KVMapSettings.Mode(rawValue: request.mode!)!))
    case ("transfer", .string(let from)):
      let amount: Int = Int(request.amount!)!
      _ = try await map.batch([.increment(from, by: -amount, min: 0), .increment(request.to!, by: amount)])
    case ("send", _): return .string(try await map.send(key, request.type!, request.value!))
    default: fatalError("Unknown op: \(request.op)")
    }
    return .null
  }

  /// Ends only with an error.
  private static func stream(_ request: Request, _ map: KVMap<String>, _ log: KVLog<String>) async throws {
    func emit(_ event: [String: JSON]) { write(["event": .object(event)], for: request) }
    switch (request.op, request.from) {
    case ("follow", .number(let from)):
      for try await message in log.messages(from: from) {
        emit(["position": .number(message.position), "value": .string(message.value), "gap": .bool(message.followsGap)])
      }
    case ("watch", _):
      for try await change in map.changes() { emit(["key": .string(change.key), "value": JSON(change.value)]) }
    default:
      try await map.handle(request.type!, of: String.self) { job -> String in
        job.value = String(Int(job.value ?? "0")! + Int(job.body)!)
        return job.value!
      }
    }
  }
}
