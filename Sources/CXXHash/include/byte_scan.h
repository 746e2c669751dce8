/* Finding the first byte of a class, sixteen bytes a step: the leaves under the HTTP parser and the text checks.
 *
 * Each KVD_BYTE_SCAN defines two functions with the same answer:
 *   kvd_find_NAME(bytes, from, count)         vectors
 *   kvd_find_NAME_scalar(bytes, from, count)  the portable twin, which the tests hold the first one against
 * The answer is the index (from <= index <= count) of the first byte at or after `from` that is in the class, or
 * `count`.
 * Only bytes[0 ..< count] are read; the vector form may read again bytes before `from` instead of stepping one by one
 * through the tail. GNU C vectors: SSE2 and NEON come from the same source, and so does whatever else there is. */
#pragma once
#include "cxxhash.h"

typedef int8_t kvd_hits __attribute__((vector_size(16)));

/* The lane of the first hit (each lane is 0 or -1), or 16. */
static inline ptrdiff_t kvd_first_hit(kvd_hits hits) {
#if defined(__SSE2__)
  unsigned mask = (unsigned)__builtin_ia32_pmovmskb128((char __attribute__((vector_size(16))))hits);
  return mask ? __builtin_ctz(mask) : 16;
#elif defined(__BYTE_ORDER__) && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
  kvd_v2x64 halves = (kvd_v2x64)hits;
  if (halves[0]) return __builtin_ctzll(halves[0]) >> 3;
  return halves[1] ? 8 + (__builtin_ctzll(halves[1]) >> 3) : 16;
#else
  ptrdiff_t lane = 0;
  while (lane < 16 && !hits[lane]) lane++;
  return lane;
#endif
}

static inline int kvd_has_hit(kvd_hits hits) {
#if defined(__SSE2__)
  return __builtin_ia32_pmovmskb128((char __attribute__((vector_size(16))))hits) != 0;
#else
  return (((kvd_v2x64)hits)[0] | ((kvd_v2x64)hits)[1]) != 0;
#endif
}

#define KVD_BYTE_SCAN(name, vector_class, scalar_class)                                                         \
  static inline ptrdiff_t kvd_find_##name##_scalar(const uint8_t *_Nonnull bytes, ptrdiff_t from, ptrdiff_t count) { \
    for (ptrdiff_t i = from; i < count; i++) {                                                                       \
      uint8_t b = bytes[i];                                                                                          \
      if (scalar_class) return i;                                                                                    \
    }                                                                                                                \
    return count;                                                                                                    \
  }                                                                                                                  \
  static inline ptrdiff_t kvd_find_##name(const uint8_t *_Nonnull bytes, ptrdiff_t from, ptrdiff_t count) {          \
    ptrdiff_t i = from;                                                                                              \
    for (; i + 16 <= count; i += 16) {                                                                               \
      kvd_v16 b = *(const kvd_v16u *)(bytes + i);                                                                    \
      kvd_hits hits = (kvd_hits)(vector_class);                                                                      \
      if (kvd_has_hit(hits)) return i + kvd_first_hit(hits);                                                         \
    }                                                                                                                \
    if (count < 16) return kvd_find_##name##_scalar(bytes, i, count);                                                \
    const kvd_v16 lanes = {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15};                                    \
    ptrdiff_t tail = count - 16;                                                                                     \
    kvd_v16 b = *(const kvd_v16u *)(bytes + tail);                                                                   \
    return tail + kvd_first_hit((kvd_hits)(vector_class) & (kvd_hits)(lanes >= (uint8_t)(i - tail)));                \
  }

/* Control characters other than HTAB: what may not stand in a field value, and CR, which ends a line. */
KVD_BYTE_SCAN(control, ((b < 0x20) & (b != 0x09)) | (b == 0x7F), (b < 0x20 && b != 0x09) || b == 0x7F)

/* Anything but visible ASCII and space: cheaper to find than a control character, and nearly always the same byte. */
#define KVD_NOT_PRINTABLE(b) ((kvd_hits)((b) + 1) < 0x21)
KVD_BYTE_SCAN(not_printable, KVD_NOT_PRINTABLE(b), b < 0x20 || b > 0x7E)

/* The end of a line. */
KVD_BYTE_SCAN(line_feed, b == '\n', b == '\n')

/* What ends or marks a request target: space, controls, bytes from 0x7F up, '#', '?' and '%'. */
KVD_BYTE_SCAN(target_mark, ((kvd_hits)(b + 1) < 0x22) | (b == '#') | (b == '?') | (b == '%'),
                   (uint8_t)(b - 0x21) > 0x5D || b == '#' || b == '?' || b == '%')

/* Anything but a letter, a digit or '-': the end of nearly every field name. */
#define KVD_WORD(b) (((kvd_v16)(((b) | 0x20) - 'a') < 26) | ((kvd_v16)((b) - '0') < 10) | ((b) == '-'))
KVD_BYTE_SCAN(not_word, ~KVD_WORD(b), !((uint8_t)((b | 0x20) - 'a') < 26 || (uint8_t)(b - '0') < 10 || b == '-'))

typedef struct {
  ptrdiff_t not_printable, not_word;
} kvd_field_marks;

/* Both scans of a field line. They need no loop for a name of up to 15 bytes and a line of up to 47. */
static inline kvd_field_marks kvd_find_field_marks(const uint8_t *_Nonnull bytes, ptrdiff_t from, ptrdiff_t count) {
#if defined(__SSE2__)
#define KVD_MASK(hits) ((uint64_t)(unsigned)__builtin_ia32_pmovmskb128((char __attribute__((vector_size(16))))(hits)))
  if (from + 48 <= count) {
    const kvd_v16u *b = (const kvd_v16u *)(bytes + from);
    uint64_t ends = KVD_MASK(KVD_NOT_PRINTABLE(b[0])) | KVD_MASK(KVD_NOT_PRINTABLE(b[1])) << 16 |
                    KVD_MASK(KVD_NOT_PRINTABLE(b[2])) << 32;
    uint64_t others = KVD_MASK(KVD_WORD(b[0])) ^ 0xFFFF;
    return (kvd_field_marks){ends ? from + __builtin_ctzll(ends) : kvd_find_not_printable(bytes, from + 48, count),
                             others ? from + __builtin_ctzll(others) : kvd_find_not_word(bytes, from + 16, count)};
  }
#endif
  return (kvd_field_marks){kvd_find_not_printable(bytes, from, count), kvd_find_not_word(bytes, from, count)};
}

/* The end of a path's segment. */
KVD_BYTE_SCAN(slash, b == '/', b == '/')

/* Anything but a letter, a digit, '-', '.' or ':': beyond what nearly every host and port is made of. */
KVD_BYTE_SCAN(not_host,
                   ~(((kvd_v16)((b | 0x20) - 'a') < 26) | ((kvd_v16)(b - '0') < 11) | ((kvd_v16)(b - '-') < 2)),
                   !((uint8_t)((b | 0x20) - 'a') < 26 || (uint8_t)(b - '0') < 11 || (uint8_t)(b - '-') < 2))

/* Bytes of multi-byte UTF-8 sequences, or of none. */
KVD_BYTE_SCAN(not_ascii, b >= 0x80, b >= 0x80)

/* What a JSON string can't hold as it is, and what isn't ASCII: as signed bytes, both that and controls are less than a
 * space. */
#define KVD_JSON_MARKS(b) (((kvd_hits)(b) < 0x20) | ((b) == '"') | ((b) == '\\'))
KVD_BYTE_SCAN(json_mark, KVD_JSON_MARKS(b),
                   (uint8_t)(b - 0x20) > 0x5F || b == '"' || b == '\\')

/* Copies bytes to where no others of them are, and answers whether any is one of those. */
static inline int kvd_copy_finding_json_mark(uint8_t *_Nonnull target, const uint8_t *_Nonnull bytes, ptrdiff_t count) {
  if (count < 16) {
    memcpy(target, bytes, (size_t)count);
    return kvd_find_json_mark_scalar(bytes, 0, count) < count;
  }
  kvd_v16 last = *(const kvd_v16u *)(bytes + count - 16);
  kvd_hits hits = KVD_JSON_MARKS(last);
  for (ptrdiff_t i = 0; i + 16 < count; i += 16) {
    kvd_v16 b = *(const kvd_v16u *)(bytes + i);
    *(kvd_v16u *)(target + i) = b;
    hits |= KVD_JSON_MARKS(b);
  }
  *(kvd_v16u *)(target + count - 16) = last;
  return kvd_first_hit(hits) < 16;
}
