import Testing

@testable import Commands

@Suite struct UsageCheckTests {
  let check = UsageCheck(subcommands: [Get.self, Commands.Set.self, Watch.self])

  @Test("a misspelled command gets a suggestion")
  func misspelled() {
    #expect(check.mistake(in: ["wacth"]) == "Unknown command \"wacth\". Did you mean `kvd watch`?")
  }

  @Test("options before the command and negative values are explained")
  func order() {
    #expect(check.mistake(in: ["--node", "n1", "get", "k"]) == "Options follow the command: kvd get --node ADDRESS")
    #expect(check.mistake(in: ["set", "k", "-1"])?.hasSuffix("kvd set KEY -- -1") == true)
  }

  @Test("valid command lines pass", arguments: [[], ["--http", "3000"], ["help"], ["set", "k", "--", "-1"]])
  func valid(arguments: [String]) { #expect(check.mistake(in: arguments) == nil) }
}
