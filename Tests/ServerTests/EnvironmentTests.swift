import CommandSupport
import Testing

@testable import Server

@Suite struct EnvironmentTests {
  private func environment(_ lines: String...) throws -> Environment {
    try Environment(lines, names: ServerSettings.names)
  }

  @Test("variables map to settings, and those of Kubernetes and of the commands are ignored")
  func values() throws {
    let found = try environment("KVD_LOG_LEVEL=debug", "KVD_PORT=tcp://n1:3000", "KVD_SERVICE_HOST=n1", "KVD_NODE=n1")
    #expect(found.values == ["log-level": "debug"])
    #expect(found.warnings.isEmpty)
  }

  @Test("a misspelled variable gets a suggestion")
  func misspelled() throws {
    #expect(try environment("KVD_MEMROY=1GiB").warnings.first?.hasSuffix("did you mean KVD_MEMORY?") == true)
  }

  @Test("an empty security setting is an error", arguments: ["KVD_TOKEN_FILE=", "KVD_TLS_CERT="])
  func empty(line: String) { #expect(throws: SettingError.self) { try environment(line) } }
}
