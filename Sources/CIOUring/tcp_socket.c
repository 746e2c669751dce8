#include "tcp_socket.h"

#include <linux/filter.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

void kvd_drop_syn(int listener) {
  // The program sees the segment from its TCP header on. Accepted sockets inherit it.
  struct sock_filter program[] = {
      BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 13),  // the flags
      BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, 0x02, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, 0),
      BPF_STMT(BPF_RET | BPF_K, UINT32_MAX),
  };
  struct sock_fprog filter = {sizeof program / sizeof *program, program};
  setsockopt(listener, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter);
}

bool kvd_read_tcp_progress(int descriptor, struct kvd_tcp_progress *progress) {
  struct tcp_info info = {0};
  socklen_t size = sizeof info;
  // Emulated kernels leave most fields zero, which would look like constant progress.
  if (getsockopt(descriptor, IPPROTO_TCP, TCP_INFO, &info, &size) != 0 || info.tcpi_snd_mss == 0) return false;
  progress->bytes = info.tcpi_bytes_acked + info.tcpi_bytes_received;
  progress->since_data_sent = info.tcpi_last_data_sent;
  progress->since_data_received = info.tcpi_last_data_recv;
  progress->since_ack = info.tcpi_last_ack_recv;
  return true;
}
