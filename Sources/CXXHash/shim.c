/* Out-of-line XXH3, compiled here with the target's vector instructions; on x86-64 long inputs go to avx2.c where the
 * processor has AVX2. */
#include "include/cxxhash.h"
#include "avx2.h"
#include "xxh3.h"
#include <stdlib.h>

/* Beyond so many bytes XXH3 has vectors to work with. */
enum { LONG = 240 };

__attribute__((noinline)) static uint64_t hash_any(const void *bytes, size_t count, uint64_t seed) {
#if defined(KVD_AVX2)
  if (count > LONG && kvd_has_avx2()) return kvd_xxh3_avx2(bytes, count, seed);
#endif
  return XXH3_64bits_withSeed(bytes, count, seed); /* which is XXH3_64bits for seed 0 */
}

/* Words of XXH3's default secret. */
static const uint64_t secret[16] = {
    0xBE4BA423396CFEB8u, 0x1CAD21F72C81017Cu, 0xDB979083E96DD4DEu, 0x1F67B3B7A4A44072u,
    0x78E5C0CC4EE679CBu, 0x2172FFCC7DD05A82u, 0x8E2443F7744608B8u, 0x4C263A81E69035E0u,
    0xCB00C391BB52283Cu, 0xA32E531B8B65D088u, 0x4EF90DA297486471u, 0xD8ACDEA946EF1938u,
    0x3F349CE33F76FAA8u, 0x1D4F0BC7C7BBDCF9u, 0x3159B4CD4BE0518Au, 0x647378D9C97E9FC8u,
};

KVD_INLINE uint64_t mix(const uint8_t *bytes, const uint64_t *words, uint64_t seed) {
  return kvd_fold(kvd_read(bytes) ^ (words[0] + seed), kvd_read(bytes + 8) ^ (words[1] - seed));
}

/* Heads, idempotency keys and most values have 17 to 128 bytes: that path is inlined. */
KVD_INLINE uint64_t hash(const void *start, size_t count, uint64_t seed) {
  if (count - 17 >= 112) return hash_any(start, count, seed);
  const uint8_t *bytes = start, *end = bytes + count;
  uint64_t sum = count * 0x9E3779B185EBCA87u;
  if (count > 32) {
    if (count > 64) {
      if (count > 96) sum += mix(bytes + 48, secret + 12, seed) + mix(end - 64, secret + 14, seed);
      sum += mix(bytes + 32, secret + 8, seed) + mix(end - 48, secret + 10, seed);
    }
    sum += mix(bytes + 16, secret + 4, seed) + mix(end - 32, secret + 6, seed);
  }
  return kvd_avalanche(sum + mix(bytes, secret, seed) + mix(end - 16, secret + 2, seed));
}

uint64_t kvd_xxh3(const void *bytes, size_t count, uint64_t seed) { return hash(bytes, count, seed); }

uint64_t kvd_xxh3_pair(const void *head, size_t head_count, const void *value, size_t value_count) {
  return hash(head, head_count, hash(value, value_count, 0));
}

/* A stream is an XXH3_state_t under another name. */
kvd_xxh3_stream *kvd_xxh3_stream_create(uint64_t seed) {
  XXH3_state_t *state = XXH3_createState();
  if (!state || XXH3_64bits_reset_withSeed(state, seed) != XXH_OK) abort();
  return (kvd_xxh3_stream *)state;
}
void kvd_xxh3_stream_update(kvd_xxh3_stream *stream, const void *bytes, size_t count) {
#if defined(KVD_AVX2)
  if (kvd_has_avx2()) return kvd_xxh3_update_avx2(stream, bytes, count);
#endif
  XXH3_64bits_update((XXH3_state_t *)stream, bytes, count);
}
uint64_t kvd_xxh3_stream_digest(const kvd_xxh3_stream *stream) {
  return XXH3_64bits_digest((const XXH3_state_t *)stream);
}
uint64_t kvd_xxh3_stream_finish(kvd_xxh3_stream *stream) {
  uint64_t hash = kvd_xxh3_stream_digest(stream);
  XXH3_freeState((XXH3_state_t *)stream);
  return hash;
}
