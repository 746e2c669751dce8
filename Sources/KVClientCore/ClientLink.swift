internal import Wire

/// A connection to a node, from the moment when it is asked for.
struct ClientLink: Sendable {
  /// What the client's thread knows it by, from 1 on.
  let number: Int
  /// `host:port`, or a URL.
  let address: String
  var connection: ClientConnection
  /// Who has answered.
  var node = NodeID.none
  /// When it was asked for, and when it is given up without a WELCOME: never while its name is looked up.
  let began: UInt64
  var greetingDue: UInt64
  /// When its last whole frame came, and when it was asked for a sign of life since.
  var heard: UInt64
  var pinged: UInt64?
  /// Whether the node has sent bytes since it was asked, or has made room for more.
  var hasProgress = false
  /// Whether bytes were left over when it was last sent to.
  var isFull = false
  var isConnected = false
  /// When a large transfer last advanced; nil if none has. `didTransfer` until `advance` has noted the time.
  var transferredAt: UInt64?
  var didTransfer = false
  /// Whether the socket has accepted part of a large upload since the last `advance`.
  var didUpload = false
  var sendQueue = SendQueueMonitor()
  var health: LinkHealth = LinkHealth()
  /// Whether it is an attempt of `SpareSchedule` that has not succeeded yet. No event reports those.
  var isSpare: Bool = false
  /// Probes and requests for the ring that have no reply yet.
  var ownPending: Int = 0
  /// Bytes that must still arrive to show that the path carries large packets.
  var unprovenBytes: Int = 0

  /// The other operations without a reply.
  var callerPending: Int { connection.pending - ownPending }
  /// Whether it is open, its path is not in doubt, and its node is not known to be cut off.
  var isUsable: Bool { connection.isOpen && unprovenBytes == 0 && !health.isCutOff }

  /// Whether it is below its limit for waiting writes.
  var takesWaitingWrite: Bool { connection.pending - connection.urgent < ClientCore.maximumWaitingWrites }

  /// Whether it takes another operation.
  var hasRoom: Bool {
    connection.pending < ClientCore.maximumPending && connection.unsent < ClientCore.maximumUnsent
  }
}
