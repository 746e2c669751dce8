// A preloaded library that limits pwrite, with which the journal is written, to about 1 MB/s.
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
  struct timespec delay = {.tv_sec = count / 1000000, .tv_nsec = count % 1000000 * 1000};
  nanosleep(&delay, NULL);
  return syscall(SYS_pwrite64, file, bytes, count, offset);
}
