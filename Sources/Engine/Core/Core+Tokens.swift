import Wire

extension Core {
  /// Takes new tokens: what connections have shown is looked up again. Those that lose by it end if they wait for
  /// something; all others are told at their next request.
  package mutating func adopt(_ table: AccessTable) {
    runBatch()
    connections.access = AccessState(table)
    requests.templates.removeAll()
    requests.appends.removeAll()
    forEachConnection { core, connection in core.review(connection) }
  }

  private mutating func review(_ connection: UnsafeMutablePointer<Connection>) {
    guard let credential = connection.pointee.credential, connection.pointee.state == .open else { return }
    let grant = connections.access.table.find(credential.pointee.grant.code)
    let isLess = !connections.access.table.upholds(credential.pointee.grant)
    let wasLess = credential.pointee.earlier.contains { !connections.access.table.upholds($0) }
    credential.pointee.earlier.removeAll { !connections.access.table.upholds($0) }
    if let grant { credential.pointee.grant = grant } else { connection.pointee.forgetCredential() }
    if isLess { cancelStream(connection) }
    if isLess || wasLess, connection.pointee.output.gaps > (connection.pointee.stream == 0 ? 0 : 1) {
      close(connection)  // a reader may wait for an hour
    } else if let peer = connection.pointee.peer {
      if let grant { peer.pointee.permitted = OperationKind.permitted(by: grant) } else { refuse(connection, .noToken) }
    }
  }
}
