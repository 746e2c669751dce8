/// The send buffer of a node's datagram socket, with the defaults of Linux.
///
/// A datagram for a neighbour that does not answer ARP stays in the buffer until the resolution fails. While the buffer
/// is full, the kernel refuses datagrams for all destinations.
struct SendBuffer {
  /// `net.core.wmem_default`.
  static let capacity: Int = 212_992
  /// Three ARP requests, one second apart.
  static let resolutionTime: UInt64 = 3 * World.second
  /// How long the kernel keeps using the hardware address of a machine that has vanished.
  static let neighbourLifetime: UInt64 = 8 * World.second

  private var queues: [(host: Int, expiry: UInt64, bytes: Int)] = []

  /// Whether the kernel accepts another datagram.
  mutating func hasCapacity(now: UInt64) -> Bool {
    guard !queues.isEmpty else { return true }
    queues.removeAll { $0.expiry <= now }
    return queues.reduce(0) { $0 + $1.bytes } < SendBuffer.capacity
  }

  /// Queues a datagram until the resolution of its destination fails.
  mutating func hold(_ count: Int, for host: Int, now: UInt64) {
    // The kernel charges the whole allocation (`truesize`).
    let bytes: Int = count < 200 ? 832 : count < 640 ? 1280 : 2304
    guard let index: Int = queues.firstIndex(where: { $0.host == host }) else {
      return queues.append((host, now + SendBuffer.resolutionTime, bytes))
    }
    queues[index].bytes += bytes
  }
}

extension World {
  /// Whether ARP fails for a host. In a routed network, packets to a missing machine are dropped silently instead.
  func isUnresolvable(_ host: Int) -> Bool {
    hosts[host].isDark && options.has(.subnet)
      && (hosts[host].incarnation == 0 || now >= hosts[host].stoppedAt + SendBuffer.neighbourLifetime)
  }

  /// Passes a datagram to the sender's kernel.
  mutating func send(_ datagram: [UInt8], from: Int, to: Int) {
    if !hosts[from].sendBuffer.hasCapacity(now: now) {
      // The reactor replaces a socket whose buffer is full (`DatagramState.send`).
      report.faults.fullSendBuffers += 1
      hosts[from].sendBuffer = SendBuffer()
    }
    guard isUnresolvable(to) else { return transmit(datagram, from: from, to: to) }
    hosts[from].sendBuffer.hold(datagram.count, for: to, now: now)
  }

  /// Sends a beacon to all hosts, or only to those of `--join` in a network without broadcast.
  mutating func broadcast(_ datagram: [UInt8], from: Int) {
    if options.has(.joinList) {
      for to in mixed?.deployment.processes[from]?.joinList ?? [] where to != from {
        send(datagram, from: from, to: to)
      }
    } else {
      for to in hosts.indices where to != from && (mixed == nil || hosts[to].isUp) {
        send(datagram, from: from, to: to)
      }
    }
  }
}
