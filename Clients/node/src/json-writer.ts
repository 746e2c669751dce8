// Writes short JSON values straight to UTF-8. `JSON.stringify` takes twice as long for them, since its string has to
// be flattened, searched for large integers, and encoded.

/** Longer values are left to the codec. */
const CAPACITY = 1024;
/** For longer strings, the native encoder is faster. */
const MAX_STRING = 200;
/** Values that are left to the codec after one that was, since the attempt was wasted. */
const PAUSE = 64;
/** An offset beyond the capacity, which ends the attempt. Writes beyond a typed array have no effect. */
const UNSUPPORTED = CAPACITY + 1;
const enum Char {
  space = 0x20, quote = 0x22, comma = 0x2c, colon = 0x3a, openBracket = 0x5b, backslash = 0x5c, closeBracket = 0x5d,
  openBrace = 0x7b, closeBrace = 0x7d,
}
const ESCAPES = Array.from({ length: 0x80 }, (_, unit) => JSON.stringify(String.fromCharCode(unit)).slice(1, -1));

type Members = Record<string, unknown>;

const output = new Uint8Array(CAPACITY);
/** The result of the last `JSONWriter.write`. */
export const jsonOutput = new DataView(output.buffer);
/** A getter of the value could write another value. */
let isBusy = false;

/** Produces the same bytes as the codec `json`, for plain objects, arrays, dates and primitives. */
export class JSONWriter {
  private pause = 0;

  /** Returns the length of the result, or 0 if the codec has to encode the value. */
  write(value: unknown): number {
    if (this.pause > 0) {
      this.pause--;
      return 0;
    }
    if (isBusy) return 0;
    isBusy = true;
    try {
      const length = writeValue(value, 0);
      if (length <= CAPACITY) return length;
      this.pause = PAUSE;
      return 0;
    } finally {
      isBusy = false;
    }
  }
}

// Each of these functions returns the end of what it has written.

function writeValue(value: unknown, at: number): number {
  if (typeof value === "string") return writeString(value, at);
  if (typeof value === "number") {
    return Math.abs(value) <= Number.MAX_SAFE_INTEGER ? writeASCII(`${value}`, at) : UNSUPPORTED;
  }
  if (typeof value === "boolean" || value === null) return writeASCII(`${value}`, at);
  if (typeof value !== "object") return UNSUPPORTED;
  const { toJSON } = value as { toJSON?: unknown };
  if (toJSON === Date.prototype.toJSON) return writeValue((value as Date).toJSON(), at);
  if (toJSON !== undefined) return UNSUPPORTED;
  if (Array.isArray(value)) return writeArray(value, at);
  return (value as object).constructor === Object ? writeObject(value as Members, at) : UNSUPPORTED;
}

function writeArray(array: unknown[], start: number): number {
  output[start] = Char.openBracket;
  let at = start + 1;
  for (let index = 0; index < array.length; index++) {
    if (at > CAPACITY) return UNSUPPORTED;
    if (index > 0) output[at++] = Char.comma;
    at = writeValue(array[index], at);
  }
  output[at] = Char.closeBracket;
  return at + 1;
}

function writeObject(object: Members, start: number): number {
  output[start] = Char.openBrace;
  let at = start + 1;
  for (const name in object) {
    if (at > CAPACITY) return UNSUPPORTED;
    const member = Object.prototype.hasOwnProperty.call(object, name) ? object[name] : undefined;
    if (member === undefined) continue;
    if (at > start + 1) output[at++] = Char.comma;
    at = writeString(name, at);
    output[at] = Char.colon;
    at = writeValue(member, at + 1);
  }
  output[at] = Char.closeBrace;
  return at + 1;
}

function writeString(text: string, at: number): number {
  const { length } = text;
  if (length > MAX_STRING) return UNSUPPORTED;
  output[at++] = Char.quote;
  for (let index = 0; index < length; index++) {
    const unit = text.charCodeAt(index);
    if (unit >= 0x80) at = writeNonASCII(unit, at);
    else if (unit < Char.space || unit === Char.quote || unit === Char.backslash) at = writeASCII(ESCAPES[unit], at);
    else output[at++] = unit;
  }
  output[at] = Char.quote;
  return at + 1;
}

/** Surrogates are left to the codec. */
function writeNonASCII(unit: number, at: number): number {
  if (unit >= 0xd800 && unit <= 0xdfff) return UNSUPPORTED;
  if (unit < 0x800) {
    output[at++] = 0xc0 | (unit >> 6);
  } else {
    output[at++] = 0xe0 | (unit >> 12);
    output[at++] = 0x80 | ((unit >> 6) & 0x3f);
  }
  output[at] = 0x80 | (unit & 0x3f);
  return at + 1;
}

function writeASCII(text: string, at: number): number {
  for (let index = 0; index < text.length; index++) output[at++] = text.charCodeAt(index);
  return at;
}
