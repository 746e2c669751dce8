// An assembler for the few WebAssembly instructions that `accumulator.ts` needs. An instruction takes its operands as
// arguments, as in the folded text format. See https://webassembly.github.io/spec/core/binary/ for the encoding.

type Code = number[];

/** A function with 32-bit parameters and no result. Its local variables are vectors, and follow the parameters. */
export interface Func {
  parameters: number;
  vectors: number;
  body: Code[];
}

const enum Type { i32 = 0x7f, v128 = 0x7b, func = 0x60, none = 0x40 }
const enum Section { type = 1, function = 3, memory = 5, export = 7, code = 10 }
const enum Export { function = 0, memory = 2 }
const PREAMBLE = [0x00, 0x61, 0x73, 0x6d, 1, 0, 0, 0];
const END = 0x0b;

/** LEB128 of a number that is not negative. A signed one needs a further bit. */
function leb128(value: number, limit = 0x80): Code {
  return value < limit ? [value] : [0x80 | (value & 0x7f), ...leb128(value >>> 7, limit)];
}

const list = (items: (Code | number)[]): Code => [...leb128(items.length), ...items.flat()];
const instruction = (...opcode: Code) => (...operands: Code[]): Code => [...operands.flat(), ...opcode];
const vector = (opcode: number, ...immediates: Code) => instruction(0xfd, ...leb128(opcode), ...immediates);

export const local = {
  get: (index: number): Code => [0x20, index],
  set: (index: number, value: Code): Code => [...value, 0x21, index],
};

export const i32 = {
  const: (value: number): Code => [0x41, ...leb128(value, 0x40)],
  add: instruction(0x6a),
  lessThan: instruction(0x49),
};

export const v128 = {
  load: (address: Code, offset = 0): Code => vector(0x00, 0, ...leb128(offset))(address),
  store: (address: Code, value: Code): Code => vector(0x0b, 0, 0)(address, value),
  xor: vector(0x51),
  /** Rearranges the four 32-bit words of a vector. */
  shuffle: (value: Code, words: number[]): Code =>
    vector(0x0d, ...words.flatMap((word) => [0, 1, 2, 3].map((byte) => 4 * word + byte)))(value, value),
};

export const i64x2 = {
  splat: (value: number): Code => vector(0x12)([0x42, ...leb128(value, 0x40)]),
  shiftRight: vector(0xcd),
  add: vector(0xce),
  multiply: vector(0xd5),
  /** The unsigned 64-bit products of the first two 32-bit words of each operand. */
  multiplyLowWords: vector(0xde),
};

export const call = (index: number, ...operands: Code[]): Code => instruction(0x10, index)(...operands);

export function loopWhile(condition: Code, body: Code[]): Code {
  const [LOOP, IF, BRANCH] = [0x03, 0x04, 0x0c];
  return [LOOP, Type.none, ...condition, IF, Type.none, ...body.flat(), BRANCH, 1, END, END];
}

/** Returns the functions and 64 KiB of `memory`. Throws if the runtime cannot execute them. */
export function instantiate(functions: Record<string, Func>): { memory: { buffer: ArrayBuffer } } {
  const all = Object.values(functions);
  const section = (id: Section, items: (Code | number)[]): Code => [id, ...list(list(items))];
  const named = (name: string, kind: Export, index: number): Code => [...list([...Buffer.from(name)]), kind, index];
  const exported = Object.keys(functions).map((name, index) => named(name, Export.function, index));
  const bytes = Uint8Array.from([
    ...PREAMBLE,
    ...section(Section.type, all.map(({ parameters }) => [Type.func, ...list(Array(parameters).fill(Type.i32)), 0])),
    ...section(Section.function, all.map((_, index) => index)),
    // One page, without a maximum.
    ...section(Section.memory, [[0, 1]]),
    ...section(Section.export, [...exported, named("memory", Export.memory, 0)]),
    ...section(Section.code, all.map(({ vectors, body }) => list([1, vectors, Type.v128, ...body.flat(), END]))),
  ]);
  // TypeScript only declares WebAssembly together with the DOM.
  const { Instance, Module } = (global as any).WebAssembly;
  return new Instance(new Module(bytes)).exports;
}
