// The inner loop of XXH3 for long inputs. It needs 64-bit products, which JavaScript has to emulate. So it runs as
// WebAssembly, unless that or its vector instructions are unavailable, as with `node --jitless`.

import { call, Func, i32, i64x2, instantiate, local, loopWhile, v128 } from "./wasm";

/** Offsets in an accumulator's memory: eight 64-bit sums, the seeded secret of 192 bytes, and a part of the input. */
export const SUMS = 0;
export const KEYS = 64;
export const INPUT = 256;
export const INPUT_SIZE = 32 << 10;
export const STRIPE = 64;
export const BLOCK = 16 * STRIPE;
export const SCRAMBLE_KEY = KEYS + 128;
export const PRIME32 = 0x9e3779b1;

export interface Accumulator {
  readonly memory: ArrayBuffer;
  /** Adds the stripes from `at` up to `end` to the sums. The key advances by eight bytes for each stripe. */
  accumulate(at: number, end: number, key: number): void;
  /** Adds the whole blocks from `at` up to `end`, and mixes the sums after each. */
  accumulateBlocks(at: number, end: number): void;
}

/** Each vector holds two sums. */
const PAIRS = [0, 1, 2, 3];
/** The index of the function `accumulate` in the module. */
const ACCUMULATE = 0;
const { get, set } = local;

function accumulate(): Func {
  const [at, end, key, data, keyed, sums] = [0, 1, 2, 3, 4, 5];
  const [lowHalves, highHalves] = [v128.shuffle(get(keyed), [0, 2, 0, 2]), v128.shuffle(get(keyed), [1, 3, 1, 3])];
  const product = i64x2.multiplyLowWords(lowHalves, highHalves);
  const swapped = v128.shuffle(get(data), [2, 3, 0, 1]);
  const stripe = PAIRS.flatMap((pair) => [
    set(data, v128.load(get(at), 16 * pair)),
    set(keyed, v128.xor(get(data), v128.load(get(key), 16 * pair))),
    set(sums + pair, i64x2.add(get(sums + pair), i64x2.add(product, swapped))),
  ]);
  const advance = [set(at, i32.add(get(at), i32.const(STRIPE))), set(key, i32.add(get(key), i32.const(8)))];
  const body = [
    ...PAIRS.map((pair) => set(sums + pair, v128.load(i32.const(SUMS + 16 * pair)))),
    loopWhile(i32.lessThan(get(at), get(end)), [...stripe, ...advance]),
    ...PAIRS.map((pair) => v128.store(i32.const(SUMS + 16 * pair), get(sums + pair))),
  ];
  return { parameters: 3, vectors: 2 + PAIRS.length, body };
}

function accumulateBlocks(): Func {
  const [at, end] = [0, 1];
  const scramble = PAIRS.map((pair) => {
    const address = i32.const(SUMS + 16 * pair);
    const shifted = v128.xor(v128.load(address), i64x2.shiftRight(v128.load(address), i32.const(47)));
    const keyed = v128.xor(shifted, v128.load(i32.const(SCRAMBLE_KEY + 16 * pair)));
    return v128.store(address, i64x2.multiply(keyed, i64x2.splat(PRIME32)));
  });
  const next = i32.add(get(at), i32.const(BLOCK));
  const block = [call(ACCUMULATE, get(at), next, i32.const(KEYS)), ...scramble, set(at, next)];
  return { parameters: 2, vectors: 0, body: [loopWhile(i32.lessThan(get(at), get(end)), block)] };
}

/** Returns undefined if the runtime cannot execute it. */
export function vectorAccumulator(): Accumulator | undefined {
  try {
    const exported = instantiate({ accumulate: accumulate(), accumulateBlocks: accumulateBlocks() });
    return { ...exported, memory: exported.memory.buffer } as Accumulator;
  } catch {
    return undefined;
  }
}
