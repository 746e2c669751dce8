#pragma once

/// Makes a SO_REUSEPORT group give a connection to listener `(source port * multiplier mod 2^16) * count / 2^16`.
void kvd_steer_by_source_port(int listener, unsigned multiplier, unsigned count);

/// Binds a socket to the wildcard address and a port of the kernel's choice. Returns the port, or -1.
int kvd_bind_any_port(int descriptor, int family);

/// Makes a SO_REUSEPORT group give every unicast datagram to its first socket. Returns 0, or -1 on failure.
int kvd_steer_to_first(int descriptor);
