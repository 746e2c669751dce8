#include "shim.h"

#include <malloc.h>

void kvd_return_large_blocks(int bytes) {
#ifdef M_MMAP_THRESHOLD
  mallopt(M_MMAP_THRESHOLD, bytes);
  mallopt(M_TRIM_THRESHOLD, 2 * bytes);
#else
  (void)bytes;
#endif
}

void kvd_trim_heap(void) {
#ifdef __GLIBC__
  malloc_trim(0);
#endif
}
