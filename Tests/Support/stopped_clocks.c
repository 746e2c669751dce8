// A preloaded library that sets clocks back, as a pause of a virtual machine does. The file $STOPPED_CLOCKS holds the
// seconds that the monotonic clocks and the wall clock have missed.
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *missed;

__attribute__((constructor)) static void map_file(void) {
  int file = open(getenv("STOPPED_CLOCKS"), O_RDONLY);
  missed = mmap(NULL, 2 * sizeof *missed, PROT_READ, MAP_SHARED, file, 0);
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int is_wall = clock == CLOCK_REALTIME;
  if (!missed || !(is_wall || clock == CLOCK_BOOTTIME || clock == CLOCK_MONOTONIC)) {
    return syscall(SYS_clock_gettime, clock, time);
  }
  for (;;) {
    int64_t seconds = missed[is_wall];
    syscall(SYS_clock_gettime, clock, time);
    time->tv_sec -= seconds;
    if (seconds == missed[is_wall]) return 0;  // otherwise the pause fell within this call
  }
}
