// The 64-bit XXH3 hash with a seed (xxHash 0.8), which frames use for checksums and partitions.
//
// BigInt would allocate in every step, so a 64-bit number is a pair of 32-bit integers, high half first. The helpers
// leave their result in `hi` and `lo`.

import { endianness } from "node:os";

/** The result of the last call of `xxh3`: its low half, then its high half. */
export const digest = new Int32Array(2);

const SECRET = new DataView(
  Uint8Array.from(
    Buffer.from(
      "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221" +
        "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8" +
        "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb" +
        "170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e",
      "hex",
    ),
  ).buffer,
);
const INITIAL_LANES = Int32Array.of(
  0, 0xc2b2ae3d, 0x9e3779b1, 0x85ebca87, 0xc2b2ae3d, 0x27d4eb4f, 0x165667b1, 0x9e3779f9,
  0x85ebca77, 0xc2b2ae63, 0, 0x85ebca77, 0x27d4eb2f, 0x165667c5, 0, 0x9e3779b1,
);
const CARRY = 2 ** -32;
const lanes = new Int32Array(16);
const seededSecret = new DataView(new ArrayBuffer(192));
/** The words of the seeded secret, and from `LAST_KEYS` on those for the last stripe, which are not aligned. */
const keys = new Int32Array(64 + 3);
const LAST_KEYS = 48;
/** Long inputs are copied here in parts, because a constant array is much cheaper to read than a DataView. */
const WINDOW = 8192;
const words = new Int32Array(WINDOW / 4);
const wordBytes = Buffer.from(words.buffer);
const IS_BIG_ENDIAN = endianness() === "BE";
let hi = 0;
let lo = 0;

const word = (view: DataView, at: number): number => view.getInt32(at, true);

/** The high half of an unsigned product. The double is off by far less than 2^31, so rounding makes it exact. */
function productHigh(a: number, b: number): number {
  return (((a >>> 0) * (b >>> 0) - (Math.imul(a, b) >>> 0)) * CARRY + 0.5) | 0;
}

function add(aHi: number, aLo: number, bHi: number, bLo: number): void {
  lo = (aLo + bLo) | 0;
  hi = (aHi + bHi + (((aLo & bLo) | ((aLo | bLo) & ~lo)) >>> 31)) | 0;
}

function subtract(aHi: number, aLo: number, bHi: number, bLo: number): void {
  lo = (aLo - bLo) | 0;
  hi = (aHi - bHi - (((~aLo & bLo) | (~(aLo ^ bLo) & lo)) >>> 31)) | 0;
}

function multiply(aHi: number, aLo: number, bHi: number, bLo: number): void {
  hi = (productHigh(aLo, bLo) + Math.imul(aHi, bLo) + Math.imul(aLo, bHi)) | 0;
  lo = Math.imul(aLo, bLo);
}

/** Adds the XOR of the two halves of a 128-bit product to `sum`. */
function addFolded(sumHi: number, sumLo: number, aHi: number, aLo: number, bHi: number, bLo: number): void {
  const second = (productHigh(aLo, bLo) >>> 0) + (Math.imul(aHi, bLo) >>> 0) + (Math.imul(aLo, bHi) >>> 0);
  const crossHigh = (productHigh(aHi, bLo) >>> 0) + (productHigh(aLo, bHi) >>> 0);
  const third = crossHigh + (Math.imul(aHi, bHi) >>> 0) + ((second * CARRY) | 0);
  const fourth = productHigh(aHi, bHi) + ((third * CARRY) | 0);
  add(sumHi, sumLo, second ^ fourth, Math.imul(aLo, bLo) ^ third);
}

function avalanche(): void {
  multiply(hi, lo ^ (hi >>> 5), 0x16566791, 0x9e3779f9 | 0);
  lo ^= hi;
}

function swapBytes(x: number): number {
  return (x << 24) | ((x & 0xff00) << 8) | ((x >>> 8) & 0xff00) | (x >>> 24);
}

function hashUpTo3(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  if (length === 0) {
    hi = seedHi ^ word(SECRET, 60) ^ word(SECRET, 68);
    lo = seedLo ^ word(SECRET, 56) ^ word(SECRET, 64);
  } else {
    add(0, word(SECRET, 0) ^ word(SECRET, 4), seedHi, seedLo);
    lo ^= (data.getUint8(at) << 16) | (data.getUint8(at + (length >> 1)) << 24) | data.getUint8(at + length - 1);
    lo ^= length << 8;
  }
  multiply(hi, lo ^ (hi >>> 1), 0xc2b2ae3d | 0, 0x27d4eb4f);
  multiply(hi ^ (hi >>> 29), lo ^ ((lo >>> 29) | (hi << 3)), 0x165667b1, 0x9e3779f9 | 0);
  lo ^= hi;
}

function hashUpTo8(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  subtract(word(SECRET, 12) ^ word(SECRET, 20), word(SECRET, 8) ^ word(SECRET, 16), seedHi ^ swapBytes(seedLo), seedLo);
  const h = hi ^ word(data, at);
  const l = lo ^ word(data, at + length - 4);
  const mixedHi = h ^ ((l << 17) | (h >>> 15)) ^ ((h << 24) | (l >>> 8));
  const mixedLo = l ^ ((h << 17) | (l >>> 15)) ^ ((l << 24) | (h >>> 8));
  multiply(mixedHi, mixedLo, 0x9fb21c65 | 0, 0x1e98df25);
  multiply(hi, lo ^ ((hi >>> 3) + length), 0x9fb21c65 | 0, 0x1e98df25);
  lo ^= (lo >>> 28) | (hi << 4);
  hi ^= hi >>> 28;
}

function hashUpTo16(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  add(word(SECRET, 28) ^ word(SECRET, 36), word(SECRET, 24) ^ word(SECRET, 32), seedHi, seedLo);
  const aHi = hi ^ word(data, at + 4);
  const aLo = lo ^ word(data, at);
  subtract(word(SECRET, 44) ^ word(SECRET, 52), word(SECRET, 40) ^ word(SECRET, 48), seedHi, seedLo);
  const bHi = hi ^ word(data, at + length - 4);
  const bLo = lo ^ word(data, at + length - 8);
  add(swapBytes(aLo), swapBytes(aHi), 0, length);
  add(hi, lo, bHi, bLo);
  addFolded(hi, lo, aHi, aLo, bHi, bLo);
  avalanche();
}

function mix16(data: DataView, at: number, secret: number, seedHi: number, seedLo: number): void {
  const sumHi = hi;
  const sumLo = lo;
  add(word(SECRET, secret + 4), word(SECRET, secret), seedHi, seedLo);
  const aHi = hi ^ word(data, at + 4);
  const aLo = lo ^ word(data, at);
  subtract(word(SECRET, secret + 12), word(SECRET, secret + 8), seedHi, seedLo);
  addFolded(sumHi, sumLo, aHi, aLo, hi ^ word(data, at + 12), lo ^ word(data, at + 8));
}

function hashUpTo240(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  multiply(0, length, 0x9e3779b1 | 0, 0x85ebca87 | 0);
  if (length <= 128) {
    for (let i = 0; i * 32 < length; i++) {
      mix16(data, at + 16 * i, 32 * i, seedHi, seedLo);
      mix16(data, at + length - 16 * (i + 1), 32 * i + 16, seedHi, seedLo);
    }
  } else {
    for (let i = 0; i < 8; i++) mix16(data, at + 16 * i, 16 * i, seedHi, seedLo);
    avalanche();
    for (let i = 8; i < length >> 4; i++) mix16(data, at + 16 * i, 16 * (i - 8) + 3, seedHi, seedLo);
    mix16(data, at + length - 16, 119, seedHi, seedLo);
  }
  avalanche();
}

/**
 * Adds up to 16 stripes of 64 bytes to a pair of lanes. Each sum is kept twice: its low half exactly, and the whole
 * approximately as a double, from which `addToLane` recovers the high half.
 */
function accumulatePair(start: number, stripes: number, firstKey: number, lane: number): void {
  let firstLo = 0, firstHi = 0, first = 0;
  let secondLo = 0, secondHi = 0, second = 0;
  for (let stripe = 0; stripe < stripes; stripe++) {
    // The masks change nothing, but let the compiler omit checks for overflow and bounds.
    const at = (start + (stripe << 4)) & (WINDOW / 4 - 4), key = (firstKey + (stripe << 1)) & 63;
    const x0 = words[at], x1 = words[at + 1], y0 = words[at + 2], y1 = words[at + 3];
    const a = x0 ^ keys[key], b = x1 ^ keys[key + 1], c = y0 ^ keys[key + 2], d = y1 ^ keys[key + 3];
    firstLo = (firstLo + Math.imul(a, b) + y0) | 0;
    firstHi = (firstHi + y1) | 0;
    first += (a >>> 0) * (b >>> 0) + (y0 >>> 0);
    secondLo = (secondLo + Math.imul(c, d) + x0) | 0;
    secondHi = (secondHi + x1) | 0;
    second += (c >>> 0) * (d >>> 0) + (x0 >>> 0);
  }
  addToLane(lane, firstHi, firstLo, first);
  addToLane(lane + 2, secondHi, secondLo, second);
}

function addToLane(lane: number, high: number, low: number, approximate: number): void {
  const sumLo = (lanes[lane + 1] + low) | 0;
  lanes[lane] += high + (((approximate + (lanes[lane + 1] >>> 0) - (sumLo >>> 0)) * CARRY + 0.5) | 0);
  lanes[lane + 1] = sumLo;
}

function load(data: DataView, at: number, length: number): void {
  wordBytes.set(new Uint8Array(data.buffer, data.byteOffset + at, length));
  if (IS_BIG_ENDIAN) wordBytes.swap32();
}

/** Adds stripes from the byte `at` of the loaded part on. */
function accumulate(at: number, stripes: number, firstKey: number): void {
  for (let lane = 0; lane < 16; lane += 4) accumulatePair((at >> 2) + lane, stripes, firstKey + lane, lane);
}

function scramble(): void {
  for (let i = 0; i < 16; i += 2) {
    const high = lanes[i] ^ keys[33 + i];
    multiply(high, lanes[i + 1] ^ (lanes[i] >>> 15) ^ keys[32 + i], 0, 0x9e3779b1 | 0);
    lanes[i] = hi;
    lanes[i + 1] = lo;
  }
}

function hashLong(data: DataView, start: number, length: number, seedHi: number, seedLo: number): void {
  for (let at = 0; at < 192; at += 8) {
    if (at & 8) subtract(word(SECRET, at + 4), word(SECRET, at), seedHi, seedLo);
    else add(word(SECRET, at + 4), word(SECRET, at), seedHi, seedLo);
    seededSecret.setInt32(at, (keys[at >> 2] = lo), true);
    seededSecret.setInt32(at + 4, (keys[(at >> 2) + 1] = hi), true);
  }
  for (let i = 0; i < 16; i++) keys[LAST_KEYS + i] = word(seededSecret, 121 + 4 * i);
  lanes.set(INITIAL_LANES);
  for (let at = 0; at < length; at += 1024) {
    const rest = length - at;
    if (at % WINDOW === 0) load(data, start + at, Math.min(WINDOW, rest));
    accumulate(at % WINDOW, Math.min(16, (rest - 1) >> 6), 0);
    if (rest > 1024) scramble();
  }
  load(data, start + length - 64, 64);
  accumulate(0, 1, LAST_KEYS);
  multiply(0, length, 0x9e3779b1 | 0, 0x85ebca87 | 0);
  for (let i = 0, key = 11; i < 16; i += 4, key += 16) {
    const aHi = lanes[i] ^ word(seededSecret, key + 4);
    const aLo = lanes[i + 1] ^ word(seededSecret, key);
    const bHi = lanes[i + 2] ^ word(seededSecret, key + 12);
    addFolded(hi, lo, aHi, aLo, bHi, lanes[i + 3] ^ word(seededSecret, key + 8));
  }
  avalanche();
}

/** Hashes `length` bytes from `at` into `digest`. */
export function xxh3(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  if (length > 240) hashLong(data, at, length, seedHi, seedLo);
  else if (length > 16) hashUpTo240(data, at, length, seedHi, seedLo);
  else if (length > 8) hashUpTo16(data, at, length, seedHi, seedLo);
  else if (length > 3) hashUpTo8(data, at, length, seedHi, seedLo);
  else hashUpTo3(data, at, length, seedHi, seedLo);
  digest[0] = lo;
  digest[1] = hi;
}
