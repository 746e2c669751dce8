import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { DecodeError } from "./errors";
import { checkText } from "./operation";
import type { Reply } from "./reply";

/** Converts values to what is stored, and back. */
export interface Codec<T> {
  /** The Content-Type with which HTTP clients get the values. */
  readonly contentType?: string;
  /** A string is stored as UTF-8. Bytes must not change afterwards, since a retry sends them again. */
  encode(value: T): string | Uint8Array;
  decode(bytes: Buffer): T;
}

/** Strings, stored as UTF-8. */
export const text: Codec<string> = {
  contentType: "text/plain; charset=utf-8",
  encode: (value) => checkText(value, "value"),
  decode: (data) => utf8(data, 0, data.length),
};

/** A codec that takes any bytes, and returns a `Buffer`. */
export interface Bytes extends Codec<Uint8Array> {
  decode(bytes: Buffer): Buffer;
}

/** Bytes, stored as they are. */
export const bytes: Bytes = {
  encode(value) {
    if (!ArrayBuffer.isView(value)) throw new TypeError(`Expected a Buffer or Uint8Array, but got ${typeof value}.`);
    return Buffer.from(value instanceof Uint8Array ? value : bytesOfView(value));
  },
  decode: (data) => data,
};

function bytesOfView({ buffer, byteOffset, byteLength }: ArrayBufferView): Uint8Array {
  return new Uint8Array(buffer, byteOffset, byteLength);
}

/** JSON. A `bigint` is written as a number, and an integer outside the safe range is read as a `bigint`. */
// The type is `any` so that the codec fits a map of any type, like the result of JSON.parse.
export const json: Codec<any> = {
  contentType: "application/json",
  encode: stringify,
  decode: (data) => parse(utf8(data, 0, data.length)),
};

const LARGE_INTEGER = /(?:^|[\s,:[])-?\d{16}/;
const INTEGER = /^-?\d+$/;

function isDigit(unit: number): boolean {
  return (unit - 48) >>> 0 < 10;
}

/** Any 16 digits in a row include two that are 8 apart at multiples of 8, which is much cheaper to look for. */
function mayHaveLargeInteger(source: string): boolean {
  for (let index = 8; index < source.length; index += 8) {
    if (isDigit(source.charCodeAt(index)) && isDigit(source.charCodeAt(index - 8))) return LARGE_INTEGER.test(source);
  }
  return false;
}

/** A similar filter for bytes, which are cheaper to read than the slice of a string. It may look beyond their end. */
function mayHaveManyDigits({ buffer, start, end }: Reply): boolean {
  for (let at = start + 15; at < end; at += 16) {
    if (isDigit(buffer[at]) && (isDigit(buffer[at - 8]) || isDigit(buffer[at + 8]))) return true;
  }
  return false;
}

/** Throws for invalid UTF-8, which `toString` silently replaces. */
function utf8(buffer: Buffer, start: number, end: number): string {
  const result = buffer.toString(undefined, start, end);
  if (result.includes("\ufffd") && !Buffer.from(result).equals(buffer.subarray(start, end))) {
    throw new TypeError("The value is not valid UTF-8.");
  }
  return result;
}

function stringify(value: unknown): string {
  let result: string | undefined;
  try {
    result = JSON.stringify(value);
  } catch {
    // Probably a bigint. Any other error occurs again.
    return stringifyExactly(value);
  }
  if (result === undefined) throw new TypeError(`JSON cannot represent a value of type ${typeof value}.`);
  return mayHaveLargeInteger(result) ? stringifyExactly(value) : result;
}

/** Writes a bigint as an integer, and a large number with an exponent, so that each is read back as it was. */
function stringifyExactly(value: unknown): string {
  const marker = randomUUID();
  const marked = JSON.stringify(value, (_, part) => {
    if (typeof part === "bigint") return marker + part;
    return Number.isInteger(part) && !Number.isSafeInteger(part) ? marker + part.toExponential() : part;
  });
  return marked.replace(new RegExp(`"${marker}([^"]+)"`, "g"), "$1");
}

function parse(source: string): unknown {
  if (source.charCodeAt(0) === 0xfeff) source = source.slice(1);
  const value: unknown = JSON.parse(source);
  if (!mayHaveLargeInteger(source)) return value;
  const marker = randomUUID();
  let isInString = false;
  const marked = source.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    return !isInString && INTEGER.test(token) && !Number.isSafeInteger(Number(token)) ? `"${marker}${token}"` : token;
  });
  return JSON.parse(marked, (_, part) =>
    typeof part === "string" && part.startsWith(marker) ? BigInt(part.slice(marker.length)) : part,
  );
}

function copyOf(buffer: Buffer, start: number, end: number): Buffer {
  const copy = Buffer.allocUnsafe(end - start);
  copy.set(new Uint8Array(buffer.buffer, buffer.byteOffset + start, end - start));
  return copy;
}

/** @internal Decodes a value of the codec `text` or `json`, sharing work with its neighbours in the frame. */
export function decodeText<T>(codec: Codec<T>, key: string, reply: Reply): T {
  const source = reply.shortASCII();
  if (source === undefined) return decode(codec, key, reply.buffer, reply.start, reply.end);
  if (codec !== json) return source as T;
  try {
    return mayHaveManyDigits(reply) ? (parse(source) as T) : JSON.parse(source);
  } catch (error) {
    throw new DecodeError(key, error);
  }
}

/** @internal Decodes a part of a buffer that may be reused afterwards. */
export function decode<T>(codec: Codec<T>, key: string, buffer: Buffer, start = 0, end = buffer.length): T {
  try {
    if ((codec as Codec<unknown>) === text) return utf8(buffer, start, end) as T;
    if (codec === json) return parse(utf8(buffer, start, end)) as T;
    return codec.decode(copyOf(buffer, start, end));
  } catch (error) {
    throw new DecodeError(key, error);
  }
}
