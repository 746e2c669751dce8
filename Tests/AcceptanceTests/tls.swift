// Connects with correct and incorrect TLS options. Arguments: the authority's file, a certificate and its key.
import KVClient

let files = CommandLine.arguments
let correct = KVTLS(caFile: files[1], certificateFile: files[2], keyFile: files[3])
var wrongName = correct
wrongName.serverName = "other"

for tls in [correct, wrongName, KVTLS(caFile: files[1]), KVTLS(), KVTLS(caFile: files[1] + ".missing"), nil] {
  var configuration = KVClient.Configuration(join: ["127.0.0.1:3100"])
  configuration.tls = tls
  configuration.timeout = .seconds(3)
  do {
    let values = try await KVClient(configuration: configuration).map("values", of: String.self)
    try await values.update("large", to: String(repeating: "v", count: 3_000_000))
    print("stored", try await values["large"]?.count ?? 0)
  } catch {
    print(error)
  }
}
