/* AddressSanitizer's interface for custom allocators. The symbols are weak, so they are null without its runtime. */
#include "include/cxxhash.h"

__attribute__((weak)) void __asan_poison_memory_region(const volatile void *start, size_t count);
__attribute__((weak)) void __asan_unpoison_memory_region(const volatile void *start, size_t count);

void kvd_asan_poison(const void *start, size_t count) {
  if (__asan_poison_memory_region) __asan_poison_memory_region(start, count);
}

void kvd_asan_unpoison(const void *start, size_t count) {
  if (__asan_unpoison_memory_region) __asan_unpoison_memory_region(start, count);
}
