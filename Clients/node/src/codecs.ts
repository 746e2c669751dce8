import { randomUUID } from "node:crypto";
import { DecodeError } from "./errors";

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
  encode(value) {
    if (typeof value !== "string") throw new TypeError(`Expected a string, but got ${typeof value}.`);
    return value;
  },
  decode: (data) => data.toString(),
};

/** Bytes, stored as they are. Reads return a `Buffer`. */
export const bytes: Codec<Uint8Array> = {
  encode(value) {
    if (!ArrayBuffer.isView(value)) throw new TypeError(`Expected a Buffer or Uint8Array, but got ${typeof value}.`);
    return Buffer.from(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  },
  decode: (data) => data,
};

/** JSON. A `bigint` is written as a number, and an integer outside the safe range is read as a `bigint`. */
// The type is `any` so that the codec fits a map of any type, like the result of JSON.parse.
export const json: Codec<any> = {
  contentType: "application/json",
  encode: stringify,
  decode: (data) => parse(data.toString()),
};

const MAY_HAVE_LARGE_INTEGER = /(?:^|[\s,:[])-?\d{16}/;
const INTEGER = /^-?\d+$/;

function stringify(value: unknown): string {
  let result: string | undefined;
  try {
    result = JSON.stringify(value);
  } catch {
    // Probably a bigint. Any other error occurs again.
    const marker = randomUUID();
    result = JSON.stringify(value, (_, part) => (typeof part === "bigint" ? marker + part : part));
    result = result.replace(new RegExp(`"${marker}(-?\\d+)"`, "g"), "$1");
  }
  if (result === undefined) throw new TypeError(`JSON cannot represent a value of type ${typeof value}.`);
  return result;
}

function parse(source: string): unknown {
  if (source.charCodeAt(0) === 0xfeff) source = source.slice(1);
  const value: unknown = JSON.parse(source);
  if (!MAY_HAVE_LARGE_INTEGER.test(source)) return value;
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

/** @internal Decodes a part of a buffer that may be reused afterwards. */
export function decode<T>(codec: Codec<T>, key: string, buffer: Buffer, start = 0, end = buffer.length): T {
  try {
    if ((codec as Codec<unknown>) === text) return buffer.toString(undefined, start, end) as T;
    if (codec === json) return parse(buffer.toString(undefined, start, end)) as T;
    return codec.decode(Buffer.from(buffer.subarray(start, end)));
  } catch (error) {
    throw new DecodeError(key, error);
  }
}
