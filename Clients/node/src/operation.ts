// Operations and their encoding. Sources/Wire/Wire.docc/Frames.md specifies every byte.

import { randomBytes } from "node:crypto";
import { types } from "node:util";
import type { Codec } from "./codecs";
import type { Call } from "./dispatcher";
import type { IncrementOptions, ReadOptions } from "./options";
import { isShortText, Staging } from "./staging";
import { digest, xxh3 } from "./xxh3";

export const enum Code {
  get = 1, put, delete, increment, append, getAt, setAt, deleteAt, merge, patch,
  appendMessage = 13, readMessages, configureLog, readChanges, batch, list, touch, ring,
  send = 23, takeJob, finishJob,
  settings = 29, configure, deleteKeys,
  takeMessages, updateMessages, readGroups, setGroup,
}

/** Long polls and requests for workers may wait for long, so they have limits of their own. */
export const enum Traffic { ordinary, poll, send }

const enum Flag {
  revision = 0x01, minimum = 0x02, idempotency = 0x04, ifNoneMatch = 0x10, pointer = 0x20, concern = 0x40,
  listing = 0x80, range = 0x100, bounds = 0x200,
}

/** A bit for each write with a code below 32. */
const WRITES = [
  Code.put, Code.delete, Code.increment, Code.append, Code.setAt, Code.deleteAt, Code.merge, Code.patch,
  Code.appendMessage, Code.configureLog, Code.batch, Code.touch, Code.send, Code.finishJob, Code.configure,
  Code.deleteKeys,
].reduce((set, code) => set | (1 << code), 0);

export const CALL_OPTIONS = ["timeout", "signal"];
export const WRITE_OPTIONS = [...CALL_OPTIONS, "concern"];
const KEY_OPTIONS = ["ttl", "if", ...WRITE_OPTIONS, "renew"];
const INCREMENT_OPTIONS = [...KEY_OPTIONS, "min", "max", "at"];
/** Of the steps of a batch, and of options that are shared with reads. */
const OTHER_FIELDS = ["op", "key", "value", "by", "read", "touch"];

const READ_LEVELS = ["local", "committed", "linearizable"];
export const COMMITTED = 1;
export const LINEARIZABLE = 2;
const KEEP_TTL = 1;
const INT64_MAX = BigInt("0x7fffffffffffffff");
const UNPAIRED_SURROGATE = /\p{Surrogate}/u;
/** The length of an idempotency key, and its first 14 characters, which are random for each process or thread. */
const IDEMPOTENCY_PREFIX = viewOf(Buffer.from(`\x16\0${randomBytes(12).toString("base64url")}`));
const PREFIX_START = IDEMPOTENCY_PREFIX.getFloat64(0, true);
const PREFIX_END = IDEMPOTENCY_PREFIX.getFloat64(8, true);
let lastSequence = 0;
const staging = new Staging();
/** From Node.js 20 on. Unlike the regular expression, it does not have to scan Latin-1 strings. */
const { isWellFormed } = String.prototype as { isWellFormed?: (this: string) => boolean };
export const EMPTY = Buffer.alloc(0);

/** The conditions that most operations lack. */
export interface Conditions {
  revision?: Buffer;
  ticket?: Buffer;
  ifNoneMatch?: string;
  pointer?: string;
  concern?: number;
  sync?: boolean;
  read?: number;
  /** Milliseconds for which the node may delay its reply. */
  wait?: number;
  /** Until when a write waits for a lock or a job, by `performance.now()`. */
  waitsUntil?: number;
  listing?: Buffer;
  range?: Buffer;
  bounds?: Buffer;
}

/** One operation, with the state of its attempts. */
export class Operation {
  value: string | Uint8Array | undefined = undefined;
  /** As in a record: empty, a code, or 255 and a text. */
  contentType: Uint8Array = EMPTY;
  ttl = 0;
  conditions: Conditions | undefined = undefined;
  /** The number in the idempotency key; 0 for none. */
  sequence = 0;
  /** The revision that the node must have, for read-your-writes. */
  minimum: Position | undefined = undefined;

  call: Call | undefined = undefined;
  index = 0;
  attempts = 0;
  /** Its slot in the `WriteWindow`; -1 for none. */
  lane = -1;
  isInFlight = false;
  isDone = false;
  /** Whether an earlier attempt may have been executed. */
  mayBeApplied = false;

  /** @param map The name of the map; empty for the default map. */
  constructor(readonly code: Code, readonly map: string, readonly key: string) {
    checkText(key, "key");
    if (key === "") throw new TypeError("The key must not be empty.");
  }

  get isWrite(): boolean {
    return this.code < Code.takeMessages ? ((WRITES >> this.code) & 1) === 1 : this.code !== Code.readGroups;
  }

  /** Whether it concerns one key of a map. */
  get isOnKey(): boolean {
    return this.code <= Code.patch || this.code === Code.touch || this.code === Code.send;
  }

  get traffic(): Traffic {
    if (this.code === Code.send) return Traffic.send;
    return (this.conditions?.wait ?? this.conditions?.waitsUntil) === undefined ? Traffic.ordinary : Traffic.poll;
  }

  /** Makes retries safe. Touches, settings, range deletions and acknowledgements can be repeated without a key. */
  assignIdempotencyKey(): void {
    const { code } = this;
    if (!this.isWrite || code === Code.touch || code === Code.configure || code === Code.deleteKeys) return;
    if (this.sequence === 0 && code !== Code.updateMessages) this.sequence = ++lastSequence;
  }

  /** Operations with the same number from `nextSequence` count as attempts of one write. */
  withSequence(sequence: number): this {
    this.sequence = sequence;
    return this;
  }

  with(conditions: Conditions): this {
    this.conditions = { ...this.conditions, ...conditions };
    return this;
  }

  withValue<T>(codec: Codec<T>, value: T): this {
    this.value = codec.encode(value);
    if (typeof this.value !== "string" && !types.isUint8Array(this.value)) {
      throw new TypeError("A codec must encode values as a string or a Uint8Array.");
    }
    this.contentType = encodeContentType(codec.contentType);
    return this;
  }

  withBytes(value: Uint8Array): this {
    this.value = value;
    return this;
  }

  withPointer(pointer: string): this {
    return this.with({ pointer: checkText(pointer, "JSON Pointer") });
  }

  /** Validates the caller's options, since a node closes the connection on a malformed frame. */
  withOptions(options: (IncrementOptions & ReadOptions) | undefined): this {
    if (!options) return this;
    const { ttl, concern, read, min, max, renew } = options;
    if (!this.isWrite) {
      if (read === undefined || read === "local") return this;
      if (!READ_LEVELS.includes(read)) throw new TypeError(`The read level must be one of ${READ_LEVELS.join(", ")}.`);
      return this.with({ read: READ_LEVELS.indexOf(read) });
    }
    checkOptions(options, this.code === Code.increment ? INCREMENT_OPTIONS : KEY_OPTIONS, OTHER_FIELDS);
    if (options.if !== undefined) this.with({ revision: encodeCondition(options.if) });
    if (concern === "synced") {
      this.with({ sync: true });
    } else if (concern !== undefined && concern !== "majority") {
      this.with({ concern: concern === "all" ? 0xffff : checkInteger(concern, "concern", 1, 1024) });
    }
    if (this.value === undefined) return this;
    if (ttl !== undefined) this.ttl = checkInteger(Math.ceil(ttl), "ttl", 1, 2 ** 47);
    if (min !== undefined || max !== undefined || renew === false) {
      this.with({ bounds: encodeBounds(renew === false ? KEEP_TTL : 0, min, max) });
    }
    return this;
  }
}

/** Returns the number for a new idempotency key. */
export function nextSequence(): number {
  return ++lastSequence;
}

/** A revision as numbers. */
export interface Position {
  partition: number;
  epoch: number;
  offset: number;
}

export function checkText(value: string, name: string): string {
  if (typeof value !== "string") throw new TypeError(`The ${name} must be a string, but is ${typeof value}.`);
  // UTF-8 would replace it, so that different keys would collide.
  if (isWellFormed ? isWellFormed.call(value) : !UNPAIRED_SURROGATE.test(value)) return value;
  throw new TypeError(`The ${name} contains an unpaired surrogate.`);
}

/** Ignoring an option such as `EX`, `at` or `sync` would keep a value for ever, overwrite one, or risk its loss. */
export function checkOptions(options: object | undefined, known: string[], tolerated?: string[]): void {
  if (typeof options !== "object") return;
  for (const name in options) {
    if (known.includes(name) || tolerated?.includes(name)) continue;
    throw new TypeError(`Unknown option "${name}". The options of this call are ${known.join(", ")}.`);
  }
}

export function checkName(name: string): string {
  if (typeof name === "string" && /^[A-Za-z0-9][\w.-]{0,199}$/.test(name)) return name;
  throw new TypeError(
    `Invalid name ${JSON.stringify(name)}: use 1 to 200 of A-Z a-z 0-9 . _ -, starting with a letter or digit.`,
  );
}

export function checkInteger(value: number, name: string, min: number, max: number): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new RangeError(`${name} must be an integer from ${min} to ${max}, but is ${String(value)}.`);
}

export function encodeInteger(value: number | bigint, name: string): Buffer {
  const isValid = typeof value === "bigint" ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value);
  if (!isValid) throw new RangeError(`${name} must be a safe integer or a 64-bit bigint, but is ${String(value)}.`);
  const result = Buffer.allocUnsafe(8);
  result.writeBigInt64LE(BigInt(value));
  return result;
}

export function encodeBounds(flags: number, min?: number | bigint, max?: number | bigint): Buffer {
  const parts = [encodeInteger(min ?? ~INT64_MAX, "min"), encodeInteger(max ?? INT64_MAX, "max")];
  return Buffer.concat([...parts, encodeInteger(flags, "flags")]);
}

export function encodeRange(from: number, count: number, bytes = 0): Buffer {
  const range = Buffer.alloc(16);
  if (from === Infinity) range.fill(0xff, 0, 8);
  else range.writeBigUInt64LE(BigInt(from));
  range.writeUInt32LE(count, 8);
  range.writeUInt32LE(bytes, 12);
  return range;
}

export function encodeListing(partition: number, tag: number, keys: number, slots: number): Buffer {
  const listing = Buffer.alloc(16);
  listing.writeUInt16LE(partition);
  listing.writeUInt16LE(1024, 2);
  listing.writeUInt32LE(tag, 4);
  listing.writeUInt32LE(keys, 8);
  listing.writeUInt32LE(slots, 12);
  return listing;
}

export function parseRevision(revision: string): Position {
  const [, partition, epoch, offset] = (/^(\d+)-(\d+)-(\d+)$/.exec(revision) ?? []).map(Number);
  if (partition < 1024 && epoch < 2 ** 32 && offset > 0 && offset < 2 ** 48) return { partition, epoch, offset };
  throw new TypeError(`Expected "absent", "present" or a revision such as "17-1-42", but got "${revision}".`);
}

export function encodeCondition(condition: string): Buffer {
  const result = Buffer.alloc(16);
  if (condition === "present") result.writeUInt16LE(0xffff);
  else if (condition !== "absent") new Writer(result).position(parseRevision(condition));
  return result;
}

const JSON_TYPE = Uint8Array.of(1);
const TEXT_TYPE = Uint8Array.of(3);

function encodeContentType(type: string | undefined): Uint8Array {
  if (type === undefined) return EMPTY;
  if (type === "application/json") return JSON_TYPE;
  if (type === "text/plain; charset=utf-8") return TEXT_TYPE;
  if (!/^[ -~]{1,255}$/.test(type)) throw new TypeError("A content type must have 1 to 255 ASCII characters.");
  return Buffer.concat([Uint8Array.of(255, type.length), Buffer.from(type)]);
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

export function padded(length: number): number {
  return (length + 7) & ~7;
}

/** An upper bound for the size of an operation without its value. */
export function headBound(operation: Operation): number {
  const conditions = operation.conditions;
  const texts = conditions === undefined ? 0 : 200 + 3 * (conditions.pointer?.length ?? 0);
  return 96 + texts + operation.contentType.length + operation.map.length + 3 * operation.key.length;
}

/** An upper bound for the size of an operation. */
export function sizeBound(operation: Operation): number {
  const value = operation.value;
  return headBound(operation) + (typeof value === "string" ? 3 * value.length : value?.byteLength ?? 0);
}

/** Appends to a buffer. The caller ensures that there is enough space. */
export class Writer {
  readonly view: DataView;
  end = 0;
  private isStaged = false;

  constructor(readonly buffer: Buffer) {
    this.view = viewOf(buffer);
  }

  u32(value: number): void {
    this.view.setUint32(this.end, value, true);
    this.end += 4;
  }

  u64(value: number): void {
    this.u32(value >>> 0);
    this.u32(value / 2 ** 32);
  }

  position(position: Position): void {
    this.u32(position.partition);
    this.u32(position.epoch);
    this.u64(position.offset);
  }

  bytes(bytes: Uint8Array): void {
    if (bytes.length === 1) this.buffer[this.end] = bytes[0];
    else if (bytes.length > 0) this.buffer.set(bytes, this.end);
    this.end += bytes.length;
  }

  /** Writes UTF-8, and returns its length. For short ASCII, a loop is faster than the native encoder. */
  string(text: string): number {
    const { buffer, end } = this;
    let length = 0;
    const units = text.length;
    if (units <= 32) {
      for (let unit; length < units && (unit = text.charCodeAt(length)) < 0x80; length++) {
        buffer[end + length] = unit;
      }
    }
    if (length < units) length = buffer.write(text, end);
    this.end += length;
    return length;
  }

  pad(): void {
    const { buffer } = this;
    let { end } = this;
    while (end & 7) buffer[end++] = 0;
    this.end = end;
  }

  operations(operations: readonly Operation[]): void {
    this.isStaged = staging.load(operations);
    for (const operation of operations) this.operation(operation);
    this.isStaged = false;
  }

  /** Writes an operation. With `longValue`, it ends where that value would start. */
  operation(operation: Operation, longValue?: Uint8Array): void {
    const start = this.end;
    this.end += 8;
    const flags = this.conditions(operation, operation.conditions ?? NO_CONDITIONS);
    const record = this.end;
    this.record(operation.map, operation.key, operation, longValue);
    this.view.setUint32(start, operation.code | (2 << 8) | (flags << 16), true);
    this.view.setUint32(start + 4, record - start + this.view.getUint32(record, true), true);
    if (longValue === undefined) this.pad();
  }

  /** Writes a record without padding. With `longValue`, it writes a checksum and omits the value. */
  record(map: string, key: string, content: Operation, longValue?: Uint8Array): void {
    const { view, end: start } = this;
    const { value, ttl, contentType } = content;
    view.setFloat64(start, 0, true);
    view.setFloat64(start + 8, 0, true);
    view.setFloat64(start + 16, 0, true);
    view.setUint8(start + 26, map.length);
    view.setUint8(start + 27, (value === undefined ? 2 : 1) | (ttl ? 0x80 : 0) | (contentType.length ? 0x40 : 0));
    this.end += 28;
    if (ttl) this.u64(ttl);
    this.bytes(contentType);
    if (this.isStaged && isShortText(value)) {
      this.end = staging.copy(view, this.end, map.length + key.length + value.length);
      view.setUint16(start + 24, key.length, true);
      return view.setUint32(start, this.end - start, true);
    }
    if (map !== "") this.string(map);
    view.setUint16(start + 24, this.string(key), true);
    if (longValue !== undefined) view.setInt32(start + 4, recordChecksum(view, start, this.end, longValue), true);
    else if (typeof value === "string") this.string(value);
    else if (value !== undefined) this.bytes(value);
    view.setUint32(start, (this.end - start + (longValue === undefined ? 0 : longValue.length)) | 0, true);
  }

  private conditions(operation: Operation, conditions: Conditions): number {
    let flags = this.optional(conditions.revision, Flag.revision) | this.optional(conditions.ticket, Flag.minimum);
    if (operation.minimum !== undefined) {
      this.position(operation.minimum);
      flags |= Flag.minimum;
    }
    if (operation.sequence !== 0) {
      this.idempotencyKey(operation.sequence);
      flags |= Flag.idempotency;
    }
    if (conditions === NO_CONDITIONS) return flags;
    flags |= this.text(conditions.ifNoneMatch, Flag.ifNoneMatch) | this.text(conditions.pointer, Flag.pointer);
    if (conditions.concern || conditions.sync || conditions.read || conditions.wait) {
      this.u32((conditions.concern ?? 0) | ((conditions.read ?? 0) << 16) | (conditions.sync ? 1 << 24 : 0));
      this.u32(conditions.wait ?? 0);
      flags |= Flag.concern;
    }
    flags |= this.optional(conditions.listing, Flag.listing) | this.optional(conditions.range, Flag.range);
    return flags | this.optional(conditions.bounds, Flag.bounds);
  }

  /** The sequence number takes 8 characters of 6 bits each. */
  private idempotencyKey(sequence: number): void {
    const { view, end } = this;
    view.setFloat64(end, PREFIX_START, true);
    view.setFloat64(end + 8, PREFIX_END, true);
    view.setUint32(end + 16, spread(sequence & 0xffffff), true);
    view.setUint32(end + 20, spread((sequence / 2 ** 24) & 0xffffff), true);
    this.end = end + 24;
  }

  private optional(bytes: Uint8Array | undefined, flag: Flag): number {
    if (bytes === undefined) return 0;
    this.bytes(bytes);
    return flag;
  }

  private text(text: string | undefined, flag: Flag): number {
    if (text === undefined) return 0;
    const start = this.end;
    this.end += 2;
    this.view.setUint16(start, this.string(text), true);
    this.pad();
    return flag;
  }
}

const NO_CONDITIONS: Conditions = {};

/** Spreads 24 bits over four visible ASCII characters. */
function spread(bits: number): number {
  return 0x30303030 + ((bits & 0x3f) | ((bits & 0xfc0) << 2) | ((bits & 0x3f000) << 4) | ((bits & 0xfc0000) << 6));
}

export function recordChecksum(view: DataView, start: number, valueStart: number, value: Uint8Array): number {
  xxh3(viewOf(value), 0, value.length, 0, 0);
  xxh3(view, start + 8, valueStart - start - 8, digest[1], digest[0]);
  return digest[0];
}

/** The value of an operation as bytes. */
export function bytesOf({ value }: Operation): Uint8Array {
  return typeof value === "string" ? Buffer.from(value) : value ?? EMPTY;
}
