// The 64-bit XXH3 hash with a seed (xxHash 0.8), which frames use for checksums and partitions.
//
// BigInt would allocate in every step, so a 64-bit number is a pair of 32-bit integers, high half first. The helpers
// leave their result in `hi` and `lo`.

import {
  Accumulator, BLOCK, INPUT, INPUT_SIZE, KEYS, PRIME32, SCRAMBLE_KEY, STRIPE, SUMS, vectorAccumulator,
} from "./accumulator";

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
const INITIAL_SUMS = Int32Array.of(
  0, 0xc2b2ae3d, 0x9e3779b1, 0x85ebca87, 0xc2b2ae3d, 0x27d4eb4f, 0x165667b1, 0x9e3779f9,
  0x85ebca77, 0xc2b2ae63, 0, 0x85ebca77, 0x27d4eb2f, 0x165667c5, 0, 0x9e3779b1,
);
const CARRY = 2 ** -32;
const accumulator = vectorAccumulator() ?? portableAccumulator();
const memory = new DataView(accumulator.memory);
const memoryBytes = new Uint8Array(accumulator.memory);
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

/** The words of the secret that short inputs use, combined. */
const [FLIP_8_HI, FLIP_8_LO] = [12, 8].map((at) => word(SECRET, at) ^ word(SECRET, at + 8));
const [FLIP_16_HI, FLIP_16_LO, FLOP_16_HI, FLOP_16_LO] = [28, 24, 44, 40].map(
  (at) => word(SECRET, at) ^ word(SECRET, at + 8),
);

function hashUpTo8(data: DataView, at: number, length: number, seedHi: number, seedLo: number): void {
  subtract(FLIP_8_HI, FLIP_8_LO, seedHi ^ swapBytes(seedLo), seedLo);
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
  add(FLIP_16_HI, FLIP_16_LO, seedHi, seedLo);
  const aHi = hi ^ word(data, at + 4);
  const aLo = lo ^ word(data, at);
  subtract(FLOP_16_HI, FLOP_16_LO, seedHi, seedLo);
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

function store(at: number, high: number, low: number): void {
  memory.setInt32(at, low, true);
  memory.setInt32(at + 4, high, true);
}

function portableAccumulator(): Accumulator {
  return {
    memory: new ArrayBuffer(INPUT + INPUT_SIZE),
    accumulate(at, end, key) {
      for (; at < end; at += STRIPE, key += 8) {
        for (let i = 0; i < STRIPE; i += 8) {
          const keyedLo = word(memory, at + i) ^ word(memory, key + i);
          multiply(0, keyedLo, 0, word(memory, at + i + 4) ^ word(memory, key + i + 4));
          add(hi, lo, word(memory, at + (i ^ 8) + 4), word(memory, at + (i ^ 8)));
          add(hi, lo, word(memory, SUMS + i + 4), word(memory, SUMS + i));
          store(SUMS + i, hi, lo);
        }
      }
    },
    accumulateBlocks(at, end) {
      for (; at < end; at += BLOCK) {
        this.accumulate(at, at + BLOCK, KEYS);
        for (let i = 0; i < STRIPE; i += 8) {
          const high = word(memory, SUMS + i + 4);
          const low = word(memory, SUMS + i) ^ (high >>> 15);
          multiply(high ^ word(memory, SCRAMBLE_KEY + i + 4), low ^ word(memory, SCRAMBLE_KEY + i), 0, PRIME32 | 0);
          store(SUMS + i, hi, lo);
        }
      }
    },
  };
}

function hashLong(data: DataView, start: number, length: number, seedHi: number, seedLo: number): void {
  for (let at = 0; at < 192; at += 8) {
    if (at & 8) subtract(word(SECRET, at + 4), word(SECRET, at), seedHi, seedLo);
    else add(word(SECRET, at + 4), word(SECRET, at), seedHi, seedLo);
    store(KEYS + at, hi, lo);
  }
  for (let i = 0; i < 16; i += 2) store(SUMS + 4 * i, INITIAL_SUMS[i], INITIAL_SUMS[i + 1]);
  for (let at = 0; at < length; at += INPUT_SIZE) {
    const rest = length - at;
    memoryBytes.set(new Uint8Array(data.buffer, data.byteOffset + start + at, Math.min(INPUT_SIZE, rest)), INPUT);
    // The block with the input's last byte is never whole.
    const blocksEnd = INPUT + Math.min(INPUT_SIZE, (rest - 1) & -BLOCK);
    accumulator.accumulateBlocks(INPUT, blocksEnd);
    if (rest <= INPUT_SIZE) accumulator.accumulate(blocksEnd, INPUT + ((rest - 1) & -STRIPE), KEYS);
  }
  // The last stripe ends with the input, and may overlap the one before it.
  for (let i = 0; i < STRIPE; i += 4) memory.setInt32(INPUT + i, word(data, start + length - STRIPE + i), true);
  accumulator.accumulate(INPUT, INPUT + STRIPE, KEYS + 121);
  multiply(0, length, 0x9e3779b1 | 0, 0x85ebca87 | 0);
  for (let at = 0; at < STRIPE; at += 16) {
    addFolded(hi, lo, keyedSum(at + 4), keyedSum(at), keyedSum(at + 12), keyedSum(at + 8));
  }
  avalanche();
}

function keyedSum(at: number): number {
  return word(memory, SUMS + at) ^ word(memory, KEYS + 11 + at);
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
