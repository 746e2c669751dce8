// Operations, and the validation of their options.

import { types } from "node:util";
import type { Call } from "./calls";
import { Codec, json } from "./codecs";
import { Protection, Session } from "./idempotency";
import { jsonOutput, JSONWriter } from "./json-writer";
import type { IncrementOptions, ReadOptions } from "./options";
import { ShortCopy, Slab } from "./slab";
import { EMPTY, Writer } from "./writer";

export const enum Code {
  get = 1, put, delete, increment, append, getAt, setAt, deleteAt, merge, patch,
  appendMessage = 13, readMessages, configureLog, readChanges, batch, list, touch, ring,
  send = 23, takeJob, finishJob,
  settings = 29, configure, deleteKeys,
  takeMessages, updateMessages, readGroups, setGroup,
}

/** Long polls and requests for workers may wait for long, so they have limits of their own. */
export const enum Traffic { ordinary, poll, send, ring }

/** A bit for each write with a code below 32. */
const WRITES = [
  Code.put, Code.delete, Code.increment, Code.append, Code.setAt, Code.deleteAt, Code.merge, Code.patch,
  Code.appendMessage, Code.configureLog, Code.batch, Code.touch, Code.send, Code.finishJob, Code.configure,
  Code.deleteKeys,
].reduce((set, code) => set | (1 << code), 0);

export const CALL_OPTIONS = ["timeout", "signal"];
export const WRITE_OPTIONS = [...CALL_OPTIONS, "concern"];
export const READ_OPTIONS = [...CALL_OPTIONS, "read"];
const KEY_OPTIONS = ["ttl", "if", ...WRITE_OPTIONS, "renew"];
export const INCREMENT_OPTIONS = [...KEY_OPTIONS, "min", "max", "at"];
/** Of the steps of a batch, and of options that are shared with reads. */
const OTHER_FIELDS = ["op", "key", "value", "by", "read", "touch"];

const READ_LEVELS = ["local", "committed", "linearizable"];
export const COMMITTED = 1;
export const LINEARIZABLE = 2;
const KEEP_TTL = 1;
const RETURN_VALUE = 2;
const NO_EXPIRY = 4;
const INT64_MAX = BigInt("0x7fffffffffffffff");
const UNPAIRED_SURROGATE = /\p{Surrogate}/u;
/** From Node.js 20 on. Unlike the regular expression, it does not have to scan Latin-1 strings. */
const { isWellFormed } = String.prototype as { isWellFormed?: (this: string) => boolean };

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
  value: string | Uint8Array | ShortCopy | undefined = undefined;
  /** Holds the value, if that is a copy from `withCopy` or `withJSON`. */
  slab: Slab | undefined = undefined;
  /** As in a record: empty, a code, or 255 and a text. */
  contentType: Uint8Array = EMPTY;
  ttl = 0;
  conditions: Conditions | undefined = undefined;
  protection = Protection.unneeded;
  /** The number in the idempotency key; 0 for none. A session key also has a session and a floor. */
  sequence = 0;
  session: Session | undefined = undefined;
  floor = 0;
  /** The revision that the node must have, for read-your-writes. */
  minimum: Position | undefined = undefined;

  call: Call | undefined = undefined;
  index = 0;
  attempts = 0;
  /** The partition by which it is routed; -1 for none. */
  partition = -1;
  isInLane = false;
  traffic = Traffic.ordinary;
  isInFlight = false;
  isDone = false;
  /** Whether an earlier attempt may have been executed. */
  mayBeApplied = false;

  /** @param map The name of the map; empty for the default map. */
  constructor(readonly code: Code, readonly map: string, readonly key: string) {
    checkText(key, "key");
    if (key === "") throw new TypeError("The key must not be empty.");
    if (code === Code.send) this.traffic = Traffic.send;
    // A result replaces its worker's poll. It must not queue behind the writes that wait for it.
    else if (code === Code.finishJob) this.traffic = Traffic.poll;
  }

  get isWrite(): boolean {
    return this.code < Code.takeMessages ? ((WRITES >> this.code) & 1) === 1 : this.code !== Code.readGroups;
  }

  /** Whether it concerns one key of a map. */
  get isOnKey(): boolean {
    return this.code <= Code.patch || this.code === Code.touch || this.code === Code.send;
  }

  get isOnLog(): boolean {
    return (this.code >= Code.appendMessage && this.code <= Code.configureLog) || this.code >= Code.takeMessages;
  }

  /** Whether the result of this write contains stored values. */
  get returnsValues(): boolean {
    return this.code === Code.batch || ((this.conditions?.bounds?.[16] ?? 0) & RETURN_VALUE) !== 0;
  }

  /** Some writes are retried without a key, since a repetition does no harm or its key would limit the result. */
  protectionFor(isIdempotent: boolean): Protection {
    const { code } = this;
    if (this.sequence !== 0) return Protection.ordinaryKey;
    if (!this.isWrite || code === Code.updateMessages) return Protection.unneeded;
    if (code === Code.touch && this.hasRevision) return Protection.unneeded;
    if (!isIdempotent) return code === Code.touch || code === Code.configure ? Protection.unneeded : Protection.none;
    const mayWait = code === Code.send || code === Code.configure || code === Code.deleteKeys;
    return mayWait ? Protection.ordinaryKey : Protection.sessionKey;
  }

  /** Whether it applies only to one revision of its key. */
  private get hasRevision(): boolean {
    return (this.conditions?.revision?.readUIntLE(8, 6) ?? 0) > 0;
  }

  /** Operations with the same number from `nextSequence` count as attempts of one write. */
  withSequence(sequence: number): this {
    this.sequence = sequence;
    return this;
  }

  with(conditions: Conditions): this {
    this.conditions = { ...this.conditions, ...conditions };
    if (this.code !== Code.send && (conditions.wait ?? conditions.waitsUntil) !== undefined) {
      this.traffic = this.code === Code.ring ? Traffic.ring : Traffic.poll;
    }
    return this;
  }

  /** Asks for the key's value in the result. For a put or a deletion, that is the previous one. */
  returningValue(): this {
    return this.with({ bounds: encodeBounds((this.conditions?.bounds?.[16] ?? 0) | RETURN_VALUE) });
  }

  withValue<T>(codec: Codec<T>, value: T): this {
    this.value = codec.encode(value);
    if (typeof this.value !== "string" && !types.isUint8Array(this.value)) {
      throw new TypeError("A codec must encode values as a string or a Uint8Array.");
    }
    this.contentType = encodeContentType(codec.contentType);
    return this;
  }

  /** The copy is only valid until the operation has succeeded. */
  withCopy(value: Uint8Array): this {
    this.slab = Slab.withSpace(value.length);
    return this.withBytes(this.slab?.copy(value) ?? Buffer.from(value));
  }

  /** Like `withCopy`, for a value of the codec `json`. */
  withJSON(writer: JSONWriter, value: unknown): this {
    const length = writer.write(value);
    if (length === 0) return this.withValue(json, value);
    this.slab = Slab.withSpace(length)!;
    this.contentType = JSON_TYPE;
    this.value = this.slab.copyShort(jsonOutput, length);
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
    const level = checkReadLevel(read);
    if (!this.isWrite) return level === 0 ? this : this.with({ read: level });
    checkOptions(options, this.code === Code.increment ? INCREMENT_OPTIONS : KEY_OPTIONS, OTHER_FIELDS);
    if (options.if !== undefined) this.with({ revision: encodeCondition(options.if) });
    if (concern === "synced") {
      this.with({ sync: true });
    } else if (concern !== undefined && concern !== "majority") {
      this.with({ concern: concern === "all" ? 0xffff : checkInteger(concern, "concern", 1, 1024) });
    }
    if (this.value === undefined) return this;
    let flags = renew === false ? KEEP_TTL : 0;
    if (ttl !== undefined) {
      if (ttl === Infinity) flags |= NO_EXPIRY;
      else this.ttl = checkTTL(ttl);
    }
    if (min !== undefined || max !== undefined || flags !== 0) this.with({ bounds: encodeBounds(flags, min, max) });
    return this;
  }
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

export function checkReadLevel(read: string | undefined): number {
  const level = read === undefined ? 0 : READ_LEVELS.indexOf(read);
  if (level >= 0) return level;
  throw new TypeError(`The read level must be one of ${READ_LEVELS.join(", ")}.`);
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

/** Returns a finite time to live in whole milliseconds. */
export function checkTTL(ttl: number): number {
  return checkInteger(Math.ceil(ttl), "ttl", 1, 2 ** 47);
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
