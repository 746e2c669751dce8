#include "steering.h"

#include <linux/filter.h>
#include <netinet/in.h>
#include <sys/socket.h>

void kvd_steer_by_source_port(int listener, unsigned multiplier, unsigned count) {
  // The program sees the packet from its TCP payload on, so it finds the port from the start of the IP header.
  struct sock_filter program[] = {
      BPF_STMT(BPF_LD | BPF_B | BPF_ABS, SKF_NET_OFF),
      BPF_STMT(BPF_LDX | BPF_IMM, 40),  // the length of an IPv6 header
      BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, 0x60, 3, 0),
      BPF_STMT(BPF_ALU | BPF_AND | BPF_K, 0x0F),  // that of an IPv4 header, in words
      BPF_STMT(BPF_ALU | BPF_LSH | BPF_K, 2),
      BPF_STMT(BPF_MISC | BPF_TAX, 0),
      BPF_STMT(BPF_LD | BPF_H | BPF_IND, SKF_NET_OFF),
      BPF_STMT(BPF_ALU | BPF_MUL | BPF_K, multiplier),
      BPF_STMT(BPF_ALU | BPF_AND | BPF_K, 0xFFFF),
      BPF_STMT(BPF_ALU | BPF_MUL | BPF_K, count),
      BPF_STMT(BPF_ALU | BPF_RSH | BPF_K, 16),
      BPF_STMT(BPF_RET | BPF_A, 0),
  };
  struct sock_fprog filter = {sizeof program / sizeof *program, program};
  setsockopt(listener, SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, &filter, sizeof filter);
}

int kvd_steer_to_first(int descriptor) {
  struct sock_filter program[] = {BPF_STMT(BPF_RET | BPF_K, 0)};
  struct sock_fprog filter = {1, program};
  return setsockopt(descriptor, SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, &filter, sizeof filter);
}

int kvd_bind_any_port(int descriptor, int family) {
  union {
    struct sockaddr_in6 v6;
    struct sockaddr_in v4;
    struct sockaddr any;
  } address = {.v6 = {.sin6_family = (sa_family_t)family}};
  socklen_t length = family == AF_INET6 ? sizeof address.v6 : sizeof address.v4;
  if (bind(descriptor, &address.any, length) != 0 || getsockname(descriptor, &address.any, &length) != 0) return -1;
  // Or a server on this machine could not listen on that port while the connection lasts.
  int on = 1;
  setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  return ntohs(family == AF_INET6 ? address.v6.sin6_port : address.v4.sin_port);
}
