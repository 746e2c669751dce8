// The per-key work of the soak test: derives keys and values, encodes writes and compares listings. dataset.py compiles
// and calls it. The layouts are those of Sources/Wire/Wire.docc/Frames.md; no code is shared with kvd.

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

enum { DIGITS = 9, MAX_KEY = DIGITS + 15, MAX_INLINE = 64 << 10, RECORD_HEAD = 28, ABSENT = -1 };
enum { PUT = 1, REMOVE = 2, HAS_TYPE = 0x40, HAS_EXPIRY = 0x80 };
enum { MATCHES, EXTRA, DUPLICATE, WRONG_VALUE, WRONG_EXPIRY, VALUE_OMITTED };

typedef struct {
  uint64_t seed, count;
  // In milliseconds: a key lives for between `ttl` and twice that, or forever if it is 0.
  uint64_t ttl;
  // The keys were written between these times, in milliseconds since 1970.
  uint64_t earliest, latest;
} Spec;

// The finaliser of SplitMix64.
static uint64_t mix(uint64_t x) {
  x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9;
  x = (x ^ x >> 27) * 0x94D049BB133111EB;
  return x ^ x >> 31;
}

static uint64_t hash(const Spec *spec, uint32_t index, unsigned generation) {
  return mix(spec->seed + ((uint64_t)index << 8 | generation) * 0x9E3779B97F4A7C15);
}

static uint64_t load(const uint8_t *bytes, int size) {
  uint64_t number = 0;
  memcpy(&number, bytes, size);
  return number;
}

static void store(uint8_t *bytes, uint64_t number, int size) { memcpy(bytes, &number, size); }

static uint64_t padded(uint64_t size) { return (size + 7) & ~7ull; }

// The index with its last digit first, so that a prefix selects evenly, and up to 15 letters. Returns the length.
int key_of(uint32_t index, uint8_t *key) {
  int letters = mix(index) % 16;
  for (int at = 0; at < DIGITS; at++, index /= 10) key[at] = '0' + index % 10;
  memcpy(key + DIGITS, "-abcdefghijklmn", letters);
  return DIGITS + letters;
}

static int64_t index_of(const Spec *spec, const uint8_t *key, int length) {
  if (length < DIGITS) return ABSENT;
  uint64_t index = 0;
  for (int at = DIGITS - 1; at >= 0; at--) index = index * 10 + (uint8_t)(key[at] - '0');
  uint8_t expected[MAX_KEY];
  if (index >= spec->count || key_of(index, expected) != length || memcmp(key, expected, length)) return ABSENT;
  return index;
}

// About 100 bytes on average. Generation 0 has no value, and from generation 2 on one write in 32 is a deletion.
int64_t size_of(const Spec *spec, uint32_t index, unsigned generation) {
  uint64_t random = hash(spec, index, generation), share = (random >> 8 & 0xFFFFFF) % 10000, size = random >> 32;
  if (generation == 0 || (generation > 1 && random % 32 == 0)) return ABSENT;
  // Chosen by index, so that small runs have large values too.
  if (index % 250000 == 7007) return (1 << 20) + size % (3 << 20);
  if (index % 100000 == 11) return MAX_INLINE + 1 + size % (448 << 10);
  if (share < 6000) return 1 + size % 32;
  if (share < 9500) return 33 + size % 168;
  if (share < 9998) return 201 + size % 800;
  return 1001 + size % (MAX_INLINE - 1000);
}

void value_of(const Spec *spec, uint32_t index, unsigned generation, uint8_t *value) {
  int64_t size = size_of(spec, index, generation), at = 0;
  uint64_t state = hash(spec, index, generation);
  for (; at + 8 <= size; at += 8) store(value + at, mix(state + at), 8);
  if (at < size) store(value + at, mix(state + at), size - at);
}

uint64_t ttl_of(const Spec *spec, uint32_t index) {
  return spec->ttl ? spec->ttl + hash(spec, index, 0) % spec->ttl : 0;
}

bool expiry_matches(const Spec *spec, uint32_t index, uint64_t expiry) {
  uint64_t ttl = ttl_of(spec, index);
  return ttl ? spec->earliest + ttl <= expiry && expiry <= spec->latest + ttl : expiry == 0;
}

void advance(uint8_t *generations, const uint32_t *indices, int count) {
  for (int at = 0; at < count; at++) generations[indices[at]]++;
}

// Encodes the operations that bring keys to their generations, at level "ack". Stops when `out` is full, or before a
// value that needs a frame of its own. Returns the number of operations, and their bytes in `size`.
int encode(const Spec *spec, const char *map, const uint8_t *generations, const uint32_t *indices, int count,
           uint8_t *out, uint64_t capacity, uint64_t *size) {
  int map_length = strlen(map), done = 0;
  for (*size = 0; done < count; done++) {
    uint32_t index = indices[done];
    int64_t value_size = size_of(spec, index, generations[index]);
    bool is_put = value_size != ABSENT;
    if (value_size > MAX_INLINE || *size + 128 + map_length + value_size > capacity) break;
    uint8_t *operation = out + *size, *record = operation + 8, *end = record + RECORD_HEAD;
    memset(operation, 0, 8 + RECORD_HEAD);
    operation[0] = is_put ? 2 : 3;
    operation[1] = 1;
    record[26] = map_length;
    record[27] = is_put ? PUT : REMOVE;
    if (is_put && spec->ttl) {
      record[27] |= HAS_EXPIRY;
      store(end, ttl_of(spec, index), 8);
      end += 8;
    }
    memcpy(end, map, map_length);
    end += map_length;
    record[24] = key_of(index, end);
    end += record[24];
    if (is_put) {
      value_of(spec, index, generations[index], end);
      end += value_size;
    }
    store(operation + 4, end - operation, 4);
    store(record, end - record, 4);
    memset(end, 0, 7);
    *size += padded(end - operation);
  }
  return done;
}

static int judge(const Spec *spec, uint32_t index, unsigned low, unsigned high, const uint8_t *value, int64_t size) {
  uint8_t expected[MAX_INLINE];
  int verdict = EXTRA;
  for (unsigned generation = low; generation <= high; generation++) {
    int64_t expected_size = size_of(spec, index, generation);
    if (expected_size == ABSENT) continue;
    verdict = WRONG_VALUE;
    if (!value && expected_size > MAX_INLINE) return VALUE_OMITTED;
    if (!value || expected_size != size || size > MAX_INLINE) continue;
    value_of(spec, index, generation, expected);
    if (!memcmp(value, expected, size)) return MATCHES;
  }
  return verdict;
}

// Compares the records of a page with the model, in which each key has a generation from `low` to `high`. Marks keys in
// `seen`. For each record it fills in `indices`; for each that doesn't match, four numbers in `findings`: verdict,
// index, and offset and length of the key. Returns the number of findings, or -1 if the page is malformed.
int compare(const Spec *spec, const uint8_t *low, const uint8_t *high, uint8_t *seen, const uint8_t *page,
            uint64_t size, int count, uint32_t *indices, uint32_t *findings) {
  int found = 0;
  uint64_t offset = 0;
  for (int at = 0; at < count; at++) {
    if (offset + RECORD_HEAD > size) return -1;
    const uint8_t *record = page + offset, *key = record + RECORD_HEAD;
    uint64_t length = load(record, 4), key_length = load(record + 24, 2), expiry = 0;
    if (offset + length > size) return -1;
    if (record[27] & HAS_EXPIRY) expiry = load(key, 8), key += 8;
    if (record[27] & HAS_TYPE) key += key[0] == 255 ? 2 + key[1] : 1;
    key += record[26];
    const uint8_t *value = key + key_length;
    if (value > record + length) return -1;
    int64_t index = index_of(spec, key, key_length);
    int verdict = EXTRA;
    if (index != ABSENT) {
      bool has_value = (record[27] & 7) == PUT;
      verdict = judge(spec, index, low[index], high[index], has_value ? value : 0, record + length - value);
      if (verdict == MATCHES && record[27] & HAS_TYPE) verdict = WRONG_VALUE;
      if (verdict == MATCHES && !expiry_matches(spec, index, expiry)) verdict = WRONG_EXPIRY;
      if (seen[index]) verdict = DUPLICATE;
      seen[index] = 1;
    }
    indices[at] = index;
    if (verdict != MATCHES) {
      uint32_t finding[] = {verdict, index, key - page, key_length};
      memcpy(findings + 4 * found++, finding, sizeof finding);
    }
    offset += padded(length);
  }
  return offset == padded(size) ? found : -1;
}

// Counts the keys that must exist and were not seen. The first `capacity` of them go to `indices`.
int missing(const Spec *spec, const uint8_t *low, const uint8_t *high, const uint8_t *seen, uint32_t *indices,
            int capacity) {
  int found = 0;
  for (uint32_t index = 0; index < spec->count; index++) {
    bool is_missing = !seen[index];
    for (unsigned generation = low[index]; is_missing && generation <= high[index]; generation++) {
      is_missing = size_of(spec, index, generation) != ABSENT;
    }
    if (is_missing && found++ < capacity) indices[found - 1] = index;
  }
  return found;
}
