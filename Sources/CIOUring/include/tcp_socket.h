#pragma once
#include <stdbool.h>
#include <stdint.h>

/// Makes a listener drop SYN segments. Handshakes that have begun still complete.
void kvd_drop_syn(int listener);

/// A few fields of `struct tcp_info`, which glibc declares only in part.
struct kvd_tcp_progress {
  /// Bytes received, plus bytes sent and acknowledged.
  uint64_t bytes;
  /// Milliseconds since data was last sent, data was last received, and an acknowledgement was last received.
  uint32_t since_data_sent, since_data_received, since_ack;
};

/// Returns false if the kernel doesn't report these fields.
bool kvd_read_tcp_progress(int descriptor, struct kvd_tcp_progress *_Nonnull progress);
