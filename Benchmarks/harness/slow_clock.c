/* Preloaded into nodes that run under Valgrind: their time passes FACTOR times more slowly. Otherwise they would miss
 * their heartbeats, and periodic work would make up much of the count. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

enum { FACTOR = 8, BILLION = 1000000000 };

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void find_originals(void) {
  real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  real_syscall = dlsym(RTLD_NEXT, "syscall");
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  if (real_clock_gettime(clock, time) != 0) return -1;
  /* Dates stay plausible, and all nodes agree on them. */
  int64_t origin = clock == CLOCK_REALTIME ? 1800000000LL * BILLION : 0;
  int64_t slow = origin + (time->tv_sec * BILLION + time->tv_nsec - origin) / FACTOR;
  *time = (struct timespec){slow / BILLION, slow % BILLION};
  return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int milliseconds) {
  if (milliseconds > 0) milliseconds = milliseconds < INT32_MAX / FACTOR ? milliseconds * FACTOR : INT32_MAX;
  return epoll_pwait(epoll, events, capacity, milliseconds, NULL);
}

/* Without epoll_pwait2, kvd falls back to epoll_wait. */
long syscall(long number, long a, long b, long c, long d, long e, long f) {
  if (number != SYS_epoll_pwait2) return real_syscall(number, a, b, c, d, e, f);
  errno = ENOSYS;
  return -1;
}
