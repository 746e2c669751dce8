import KVClientCore
import Wire

#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

/// Runs `body` on a new thread that nobody waits for. Returns false if the system has none left.
func startThread(_ body: @escaping @Sendable () -> Void) -> Bool {
  final class Box: Sendable {
    let body: @Sendable () -> Void
    init(_ body: @escaping @Sendable () -> Void) { self.body = body }
  }
  let box = Unmanaged.passRetained(Box(body))
  #if canImport(Darwin)
    var thread: pthread_t?
  #else
    var thread = pthread_t()
  #endif
  let code = pthread_create(
    &thread, nil,
    { context in
      // Darwin declares the argument as non-optional.
      let context: UnsafeMutableRawPointer? = context
      Unmanaged<Box>.fromOpaque(context!).takeRetainedValue().body()
      return nil
    }, box.toOpaque())
  guard code == 0 else {
    box.release()
    return false
  }
  #if canImport(Darwin)
    pthread_detach(thread!)
  #else
    pthread_detach(thread)
  #endif
  return true
}

/// What the system says about an error.
func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

/// An error of the system.
struct SocketError: Error {
  let code: Int32
}

/// Two sockets that are connected with each other; nil with `errno` set if there are none.
func socketPair() -> (Int32, Int32)? {
  var pair: (Int32, Int32) = (-1, -1)
  let code = withUnsafeMutableBytes(of: &pair) {
    socketpair(AF_UNIX, Platform.stream | Platform.socketFlags, 0, $0.baseAddress!.assumingMemoryBound(to: Int32.self))
  }
  guard code == 0 else { return nil }
  Platform.configure(pair.0)
  Platform.configure(pair.1)
  return pair
}

/// The pending error of a socket; 0 for none.
func socketError(_ descriptor: Int32) -> Int32 {
  var code: Int32 = 0
  var count = socklen_t(MemoryLayout<Int32>.size)
  return getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &code, &count) == 0 ? code : errno
}

/// An address that a socket can connect to.
struct SocketPlace: Sendable {
  /// A `sockaddr`.
  private let bytes: [UInt8]

  private init(bytes: [UInt8]) { self.bytes = bytes }

  /// An IPv4 address, first byte most significant.
  init(v4: UInt32, port: UInt16) {
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    address.sin_port = port.bigEndian
    address.sin_addr.s_addr = v4.bigEndian
    bytes = withUnsafeBytes(of: &address) { Array($0) }
  }

  /// An IPv6 address: its first eight bytes and its last eight, first byte most significant.
  init(high: UInt64, low: UInt64, port: UInt16) {
    var address = sockaddr_in6()
    address.sin6_family = sa_family_t(AF_INET6)
    address.sin6_port = port.bigEndian
    withUnsafeMutableBytes(of: &address.sin6_addr) {
      $0.storeBytes(of: high.bigEndian, as: UInt64.self)
      $0.storeBytes(of: low.bigEndian, toByteOffset: 8, as: UInt64.self)
    }
    bytes = withUnsafeBytes(of: &address) { Array($0) }
  }

  /// `address:port` of a `sockaddr`, as `split` reads it; nil for one of another family.
  static func text(_ address: UnsafeRawBufferPointer) -> String? {
    let port = UInt16(bigEndian: address.loadUnaligned(fromByteOffset: 2, as: UInt16.self))
    switch Int32(address.loadUnaligned(fromByteOffset: Platform.familyOffset, as: sa_family_t.self)) {
    case AF_INET:
      let number = UInt32(bigEndian: address.loadUnaligned(fromByteOffset: 4, as: UInt32.self))
      return "\(PeerAddress(v4: number, port: port))"
    case AF_INET6:
      let high = UInt64(bigEndian: address.loadUnaligned(fromByteOffset: 8, as: UInt64.self))
      let low = UInt64(bigEndian: address.loadUnaligned(fromByteOffset: 16, as: UInt64.self))
      return "\(PeerAddress(high: high, low: low, port: port))"
    default: return nil
    }
  }

  /// Gives a socket this address; false if that can't be.
  func bind(_ descriptor: Int32) -> Bool {
    bytes.withUnsafeBytes {
      bindSocket(descriptor, $0.baseAddress!.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count)) == 0
    }
  }

  /// The port of a node's `--peer` if an address has none.
  private static var defaultPort: UInt16 { 3100 }

  /// Each `host:port` that these texts name, in the syntax of `--join`, or each URL. Blanks and line ends
  /// separate, too.
  ///
  /// - Throws: a refusal that quotes what is malformed.
  static func addresses(in texts: [String]) throws(KVError) -> [String] {
    let words = texts.flatMap { $0.split { $0.isWhitespace || $0 == "," } }
    if words.contains(where: { $0.contains("/") }) { return try urls(words.map(String.init)) }
    let list: JoinTargets
    do {
      list = try JoinTargets(parsing: words.joined(separator: ","), defaultPort: defaultPort)
    } catch {
      throw .refused(status: 400, reason: error.sentence)
    }
    return list.targets.flatMap { target in
      target.ports.map { port in
        switch target.host {
        case .v4(let number): "\(PeerAddress(v4: number, port: port))"
        case .v6(let high, let low): "\(PeerAddress(high: high, low: low, port: port))"
        case .name(let name): "\(name):\(port)"
        }
      }
    }
  }

  private static func urls(_ texts: [String]) throws(KVError) -> [String] {
    let urls: [IngressAddress?] = texts.map(IngressAddress.init)
    for (text, url) in zip(texts, urls) where url == nil && text.contains("/") {
      throw .refused(status: 400, reason: "\"\(text)\" is not a URL of the form http(s)://host[:port][/prefix].")
    }
    guard Set(urls.map { $0?.isSecure }).count == 1 else {
      throw .refused(status: 400, reason: "If one address is a URL, all must be URLs with the same scheme.")
    }
    return texts
  }

  /// Host and port of `host:port`, `[v6]:port` or a URL.
  static func split(_ address: String) -> (host: String, port: String) {
    if let url: IngressAddress = IngressAddress(address) { return (url.host, String(url.port)) }
    let colon = address.lastIndex(of: ":") ?? address.endIndex
    return (String(address[..<colon].filter { $0 != "[" && $0 != "]" }), String(address[colon...].dropFirst()))
  }

  /// What a host stands for, or the reason why that is nothing. With `isNumeric` only numbers are taken: to look up a
  /// name may take seconds.
  static func resolve(_ host: String, _ port: String, isNumeric: Bool) -> (places: [SocketPlace], reason: String) {
    var hints = addrinfo()
    hints.ai_socktype = Platform.stream
    hints.ai_flags = AI_NUMERICSERV | (isNumeric ? AI_NUMERICHOST : 0)
    var first: UnsafeMutablePointer<addrinfo>?
    let code = getaddrinfo(host, port, &hints, &first)
    guard code == 0 else { return ([], String(cString: gai_strerror(code)) + ".") }
    defer { freeaddrinfo(first) }
    var places: [SocketPlace] = []
    var next = first
    while let info = next?.pointee {
      let bytes = UnsafeRawBufferPointer(start: info.ai_addr, count: Int(info.ai_addrlen))
      places.append(SocketPlace(bytes: Array(bytes)))
      next = info.ai_next
    }
    return (places, places.isEmpty ? "The host name has no addresses." : "")
  }

  /// Begins to connect, without waiting for it. Returns the descriptor.
  func connect() -> Result<Int32, SocketError> {
    bytes.withUnsafeBytes { bytes in
      let address = bytes.baseAddress!.assumingMemoryBound(to: sockaddr.self)
      let descriptor = Platform.openSocket(Int32(address.pointee.sa_family), Platform.stream)
      guard descriptor >= 0 else { return .failure(SocketError(code: errno)) }
      var one: Int32 = 1
      setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &one, socklen_t(MemoryLayout<Int32>.size))
      // With megabytes in the kernel, a slow network would look like a silent node until all of them are sent.
      var unsent: Int32 = 128 << 10
      setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NOTSENT_LOWAT, &unsent, socklen_t(MemoryLayout<Int32>.size))
      if connectSocket(descriptor, address, socklen_t(bytes.count)) == 0 || errno == EINPROGRESS {
        return .success(descriptor)
      }
      defer { close(descriptor) }
      return .failure(SocketError(code: errno))
    }
  }
}

/// `bind` and `connect`, under names that methods don't hide.
private func bindSocket(_ descriptor: Int32, _ address: UnsafePointer<sockaddr>, _ count: socklen_t) -> Int32 {
  bind(descriptor, address, count)
}

private func connectSocket(_ descriptor: Int32, _ address: UnsafePointer<sockaddr>, _ count: socklen_t) -> Int32 {
  connect(descriptor, address, count)
}

func closeSocket(_ descriptor: Int32) { _ = close(descriptor) }

/// Sends what the socket has room for. Returns how many bytes that are, or -1.
func sendSocket(_ descriptor: Int32, _ bytes: UnsafeRawBufferPointer) -> Int {
  send(descriptor, bytes.baseAddress, bytes.count, Platform.sendFlags)
}
