// swift-tools-version: 6.2
import PackageDescription

/// Set by `.ci/checked`. The checked build uses the release configuration, because in the debug configuration
/// ArgumentParser validates all commands at each launch, which takes up to half a second. The flags below restore the
/// checks of a debug build for this package's own targets.
let isChecked = Context.environment["KVD_CHECKED_BUILD"] != nil

func checked(_ flags: String...) -> [SwiftSetting] { isChecked ? [.unsafeFlags(flags)] : [] }

func released(_ flag: String) -> [SwiftSetting] {
  isChecked ? [] : [.unsafeFlags([flag], .when(configuration: .release))]
}

/// The strictest language mode, with warnings as errors. The modules in which simulated clusters spend their time use
/// this alone, so the checked build optimizes them, which runs ten times as fast.
let tested: [SwiftSetting] =
  [.swiftLanguageMode(.v6), .treatAllWarnings(as: .error)]
  + checked("-DDEBUG", "-enable-testing", "-assert-config", "Debug")

/// For all other targets: the checked build does not optimize them, which compiles four times as fast. A separate job
/// for the module file would parse and expand everything twice.
let settings = tested + checked("-Onone", "-no-emit-module-separately-wmo")

/// For the small modules that the engine calls per request: other modules may inline and specialize all their code, as
/// if it were their own. That saves a sixth of the instructions of a replicated PUT (`Benchmarks/instructions.py`).
/// KVClient depends on none of them. Together with `-enable-testing` this does not link.
let inlined = tested + released("-enable-cmo-everything")

/// With that option, Swift 6.3 emits identical specializations of standard library functions as strong symbols in each
/// module. Every product that links one of these modules also links ServerWire, which passes this on.
let inlinedLinking: [LinkerSetting] = [
  .unsafeFlags(["-Xlinker", "--allow-multiple-definition"], .when(configuration: .release))
]

/// For the server that `make sanitize` runs under ThreadSanitizer. Only the modules with threads are instrumented:
/// Swift 6.3 generates invalid code for the others ("Invalid bitcast").
let isThreadSanitized = Context.environment["KVD_SANITIZE_THREADS"] != nil
let threadSettings =
  settings + (isThreadSanitized ? [.unsafeFlags(["-sanitize=thread"]), .define("THREAD_SANITIZER")] : [])
let threadLinking: [LinkerSetting] = isThreadSanitized ? [.unsafeFlags(["-sanitize=thread"])] : []

/// What `make sanitize` builds alone, to run its unit tests under ThreadSanitizer.
let threaded: [Target] = [
  // Statically, as libsodium below: the runtime image needs no package for it.
  .target(name: "CIOUring", linkerSettings: [.linkedLibrary(":liburing.a")]),
  .target(name: "Reactor", dependencies: ["CIOUring"], swiftSettings: threadSettings, linkerSettings: threadLinking),
  .testTarget(name: "ReactorTests", dependencies: ["Reactor"], swiftSettings: settings),
]

let argumentParser = Target.Dependency.product(name: "ArgumentParser", package: "swift-argument-parser")

/// What the engine and the control plane are built on.
let foundation: [Target.Dependency] = ["Basics", "ServerWire", "Topology", "Wire"]

let rest: [Target] = [
  .target(name: "CXXHash"),
  .target(name: "CSodium", linkerSettings: [.linkedLibrary(":libsodium.a")]),
  // Dynamically, so that the system's security updates apply.
  .target(name: "COpenSSL", linkerSettings: [.linkedLibrary("ssl"), .linkedLibrary("crypto")]),
  .target(name: "CDashboard", exclude: ["page"]),
  .target(name: "Wire", dependencies: ["CXXHash"], swiftSettings: tested),
  .target(name: "KVClientCore", dependencies: ["Wire"], swiftSettings: tested),
  .target(name: "TLS", dependencies: ["COpenSSL", "KVClientCore", "Wire"], swiftSettings: settings),
  // Its functions run where their callers are: to go elsewhere and back takes longer than most of them.
  .target(
    name: "KVClient",
    dependencies: [
      "KVClientCore", "Wire", .product(name: "Logging", package: "swift-log"),
      .product(
        name: "ServiceLifecycle", package: "swift-service-lifecycle",
        condition: .when(traits: ["ServiceLifecycleSupport"])),
      .product(name: "Metrics", package: "swift-metrics", condition: .when(traits: ["MetricsSupport"])),
      .target(name: "TLS", condition: .when(traits: ["TLSSupport"])),
    ],
    swiftSettings: settings + [.enableUpcomingFeature("NonisolatedNonsendingByDefault")]),
  .target(name: "ServerWire", dependencies: ["Wire"], swiftSettings: inlined, linkerSettings: inlinedLinking),
  .target(name: "Basics", dependencies: ["ServerWire", "Wire"], swiftSettings: inlined),
  .target(name: "Topology", dependencies: ["Basics", "ServerWire", "Wire"], swiftSettings: inlined),
  .target(name: "ControlPlane", dependencies: foundation, swiftSettings: tested),
  .target(name: "Journal", dependencies: foundation, swiftSettings: inlined),
  .target(name: "Engine", dependencies: foundation + ["Journal"], swiftSettings: tested),
  .target(name: "Endpoints", dependencies: foundation + ["Engine"], swiftSettings: settings),
  .target(
    name: "Node", dependencies: foundation + ["ControlPlane", "Journal", "KVClientCore"], swiftSettings: tested),
  .target(name: "CoreStub", dependencies: foundation, swiftSettings: tested),
  .target(
    name: "Simulator",
    dependencies: foundation + ["ControlPlane", "CoreStub", "Endpoints", "Engine", "KVClientCore", "Node"],
    swiftSettings: tested),
  .executableTarget(
    name: "simulate", dependencies: foundation + ["ControlPlane", "Engine", "Reactor", "Simulator"],
    swiftSettings: settings),
  .target(
    name: "Load",
    dependencies: [
      "KVClient", "KVClientCore", "Reactor", "TLS", "Wire",
      .product(name: "Histogram", package: "hdrhistogram-swift"),
    ],
    swiftSettings: settings),
  .target(
    name: "CommandSupport", dependencies: ["KVClientCore", "Reactor", "ServerWire", "TLS", "Wire", argumentParser],
    swiftSettings: settings),
  .target(
    name: "Commands",
    dependencies: ["CommandSupport", "KVClientCore", "Load", "Reactor", "ServerWire", "TLS", "Wire", argumentParser],
    swiftSettings: settings),
  .target(
    name: "Server",
    dependencies: foundation + [
      "CDashboard", "CSodium", "CommandSupport", "ControlPlane", "Engine", "KVClientCore", "Node", "Reactor", "TLS",
      argumentParser, .product(name: "Logging", package: "swift-log"),
    ],
    swiftSettings: threadSettings),
  .target(
    name: "DataTools",
    dependencies: foundation + ["CommandSupport", "Endpoints", "Engine", "Journal", "Node", "Reactor", argumentParser],
    swiftSettings: settings),
  .executableTarget(
    name: "kvd",
    dependencies: ["CommandSupport", "Commands", "DataTools", "Endpoints", "Reactor", "Server", argumentParser],
    swiftSettings: settings),
  .executableTarget(
    name: "micro", dependencies: foundation + ["Endpoints", "Engine"], path: "Benchmarks/Micro", swiftSettings: settings
  ),
  .executableTarget(name: "replica", dependencies: ["KVClient"], path: "Benchmarks/Replica", swiftSettings: settings),
  .executableTarget(name: "visits", dependencies: ["KVClient"], path: "Examples/visits", swiftSettings: settings),
  .executableTarget(name: "counts", dependencies: ["KVClient"], path: "Examples/counts", swiftSettings: settings),
  .testTarget(name: "WireTestSupport", dependencies: ["ServerWire", "Wire"], swiftSettings: settings),
  .testTarget(name: "WireTests", dependencies: ["Wire", "WireTestSupport"], swiftSettings: settings),
  .testTarget(name: "ServerWireTests", dependencies: ["ServerWire", "WireTestSupport"], swiftSettings: settings),
  .testTarget(name: "TLSTests", dependencies: ["TLS"], swiftSettings: settings),
  .testTarget(name: "CommandSupportTests", dependencies: ["CommandSupport"], swiftSettings: settings),
  .testTarget(name: "CommandsTests", dependencies: ["Commands"], swiftSettings: settings),
  .testTarget(name: "JournalTests", dependencies: ["Journal", "Simulator"], swiftSettings: settings),
  .testTarget(name: "NodeTests", dependencies: ["Node"], swiftSettings: settings),
  .testTarget(name: "ServerTests", dependencies: ["Server"], swiftSettings: settings),
  .testTarget(name: "ClusterTestSupport", dependencies: ["ControlPlane", "CoreStub"], swiftSettings: settings),
  .testTarget(name: "BasicsTests", dependencies: ["Basics"], swiftSettings: settings),
  .testTarget(name: "TopologyTests", dependencies: ["ClusterTestSupport", "Topology"], swiftSettings: settings),
  .testTarget(
    name: "ControlPlaneTests", dependencies: ["ClusterTestSupport", "ControlPlane"], swiftSettings: settings),
  .testTarget(
    name: "EngineTestSupport", dependencies: ["ClusterTestSupport", "Endpoints", "Engine"], swiftSettings: tested),
  .testTarget(name: "EngineTests", dependencies: ["Engine", "EngineTestSupport"], swiftSettings: settings),
  .testTarget(name: "EndpointsTests", dependencies: ["Endpoints", "EngineTestSupport"], swiftSettings: settings),
  .testTarget(
    name: "SimulationTests", dependencies: ["Engine", "Simulator", "simulate"], exclude: ["Scenarios"],
    swiftSettings: settings),
  .testTarget(name: "ClientTests", dependencies: ["KVClientCore"], swiftSettings: settings),
  .executableTarget(
    name: "client-checks", dependencies: ["KVClient", .product(name: "Logging", package: "swift-log")],
    path: "Tests/ClientChecks", swiftSettings: settings),
  .executableTarget(
    name: "scenario-driver", dependencies: ["KVClient", "TLS"], path: "Tests/ScenarioDriver", swiftSettings: settings),
  .testTarget(name: "TidyTests", swiftSettings: settings),
]

let isThreadedOnly = Context.environment["KVD_THREADED_ONLY"] != nil

let package = Package(
  name: "kvd",
  // Only for KVClient. Wire uses InlineArray, which needs this version.
  platforms: [.macOS(.v26)],
  // The executable is not listed: the names of its modules, such as Server, would conflict with the targets of packages
  // that depend on this one. SwiftPM makes it a product of the root package anyway.
  products: isThreadedOnly ? [] : [.library(name: "KVClient", targets: ["KVClient"])],
  // What only some users of KVClient want. Nobody else fetches or compiles these packages.
  traits: [
    .trait(name: "ServiceLifecycleSupport", description: "KVClient is a Service of swift-service-lifecycle."),
    .trait(name: "MetricsSupport", description: "KVClient records metrics through swift-metrics."),
    .trait(name: "TLSSupport", description: "KVClient can use TLS, through the system's OpenSSL 3."),
  ],
  dependencies: [
    .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/HdrHistogram/hdrhistogram-swift", from: "0.2.0"),
    .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
  ],
  targets: isThreadedOnly ? threaded : threaded + rest
)
