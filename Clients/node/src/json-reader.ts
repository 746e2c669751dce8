// Reads short JSON values straight from a reply. `JSON.parse` takes longer for them, since each call has a high fixed
// cost, and its input has to be decoded and searched for large integers first.

import { MAX_SHARED, Reply } from "./reply";

const enum Char {
  tab = 0x09, lineFeed = 0x0a, carriageReturn = 0x0d, space = 0x20, quote = 0x22, comma = 0x2c, minus = 0x2d,
  dot = 0x2e, zero = 0x30, colon = 0x3a, openBracket = 0x5b, backslash = 0x5c, closeBracket = 0x5d, f = 0x66, n = 0x6e,
  t = 0x74, openBrace = 0x7b, closeBrace = 0x7d,
}
/** What `peek` returns after the last byte. */
const END = -1;
/** Doubles represent all integers of this many digits, so one division by a power of ten rounds correctly. */
const EXACT_DIGITS = 15;
/** V8 turns an object into a slow dictionary if more properties are assigned to it. */
const MAX_MEMBERS = 16;
const CACHED_NAMES = 1024;
/** Values that are left to the codec after one that was, since the attempt was wasted. */
const PAUSE = 64;

/** Returns the same values as the codec `json`. */
export class JSONReader {
  private pause = 0;

  /** Returns undefined if the codec has to decode the value. */
  read(reply: Reply): unknown {
    if (reply.end - reply.start > MAX_SHARED) return undefined;
    if (this.pause > 0) return void this.pause--;
    const value = parser.parse(reply);
    if (value === undefined) this.pause = PAUSE;
    return value;
  }
}

/**
 * Its methods return undefined for invalid JSON, and for what `JSON.parse` reads faster: escapes, exponents, long
 * numbers, many members, and names that are new or numeric.
 */
class Parser {
  /** Recent member names by their hash. The engine finds a property much faster with a string that it has seen. */
  private readonly names = new Array<string>(CACHED_NAMES).fill("");
  private reply = new Reply();
  private bytes = this.reply.buffer;
  private at = 0;
  private end = 0;

  parse(reply: Reply): unknown {
    this.reply = reply;
    this.bytes = reply.buffer;
    this.at = reply.start;
    this.end = reply.end;
    const value = this.value();
    return this.nextToken() === END ? value : undefined;
  }

  private peek(at: number): number {
    return at < this.end ? this.bytes[at] : END;
  }

  /** Skips whitespace, and returns the byte after it. */
  private nextToken(): number {
    let byte = this.peek(this.at);
    while (byte <= Char.space && isWhitespace(byte)) byte = this.peek(++this.at);
    return byte;
  }

  private accept(token: Char): boolean {
    if (this.nextToken() !== token) return false;
    this.at++;
    return true;
  }

  private value(): unknown {
    switch (this.nextToken()) {
      case Char.quote: return this.string();
      case Char.openBrace: return this.object();
      case Char.openBracket: return this.array();
      case Char.t: return this.literal("true", true);
      case Char.f: return this.literal("false", false);
      case Char.n: return this.literal("null", null);
      default: return this.number();
    }
  }

  private object(): object | undefined {
    const object: Record<string, unknown> = {};
    this.at++;
    if (this.accept(Char.closeBrace)) return object;
    let members = 0;
    do {
      const name = this.nextToken() === Char.quote ? this.name() : undefined;
      if (name === undefined || !this.accept(Char.colon)) return undefined;
      const value = this.value();
      if (value === undefined) return undefined;
      object[name] = value;
    } while (++members < MAX_MEMBERS && this.accept(Char.comma));
    return this.accept(Char.closeBrace) ? object : undefined;
  }

  private array(): unknown[] | undefined {
    const array: unknown[] = [];
    this.at++;
    if (this.accept(Char.closeBracket)) return array;
    do {
      const value = this.value();
      if (value === undefined) return undefined;
      array.push(value);
    } while (this.accept(Char.comma));
    // The copy has no spare capacity.
    return this.accept(Char.closeBracket) ? array.slice() : undefined;
  }

  private name(): string | undefined {
    const start = this.at + 1;
    let end = start;
    let hash = 0;
    for (let byte; isPlain((byte = this.peek(end))); end++) hash = (31 * hash + byte) & (CACHED_NAMES - 1);
    if (this.peek(end) !== Char.quote) return undefined;
    this.at = end + 1;
    const cached = this.names[hash];
    // An assignment might not create a property whose name is inherited, such as `__proto__`.
    if (cached.length === end - start && this.matches(cached, start)) {
      return cached in Object.prototype ? undefined : cached;
    }
    // For an index such as 1000, it would allocate space for all lower ones.
    if (!isDigit(this.peek(start))) this.names[hash] = this.bytes.toString("latin1", start, end);
    return undefined;
  }

  private string(): string | undefined {
    const start = this.at + 1;
    let end = start;
    while (isPlain(this.peek(end))) end++;
    if (this.peek(end) !== Char.quote) return this.nonASCII(start, end);
    this.at = end + 1;
    return this.reply.ascii(start, end);
  }

  /** Continues a string at `end`, where it is no longer plain ASCII. */
  private nonASCII(start: number, end: number): string | undefined {
    while (this.peek(end) >= 0x80 || isPlain(this.peek(end))) end++;
    if (this.peek(end) !== Char.quote) return undefined;
    this.at = end + 1;
    const text = this.bytes.toString("utf8", start, end);
    // This character may have replaced invalid UTF-8.
    return text.includes("\ufffd") ? undefined : text;
  }

  private number(): number | undefined {
    const start = this.at;
    const first = this.peek(start) === Char.minus ? start + 1 : start;
    let end = first;
    let digits = 0;
    let scale = 1;
    for (let byte; isDigit((byte = this.peek(end))); end++) digits = 10 * digits + (byte - Char.zero);
    if (end === first || (end > first + 1 && this.peek(first) === Char.zero)) return undefined;
    if (this.peek(end) === Char.dot && isDigit(this.peek(end + 1))) {
      for (let byte; isDigit((byte = this.peek(++end))); scale *= 10) digits = 10 * digits + (byte - Char.zero);
    }
    if (end - first > EXACT_DIGITS) return undefined;
    this.at = end;
    const magnitude = scale === 1 ? digits : digits / scale;
    return first === start ? magnitude : -magnitude;
  }

  private literal<T>(text: string, value: T): T | undefined {
    if (!this.matches(text, this.at)) return undefined;
    this.at += text.length;
    return value;
  }

  private matches(text: string, at: number): boolean {
    for (let index = 0; index < text.length; index++) {
      if (this.peek(at + index) !== text.charCodeAt(index)) return false;
    }
    return true;
  }
}

const parser = new Parser();

function isWhitespace(byte: number): boolean {
  return byte === Char.space || byte === Char.lineFeed || byte === Char.carriageReturn || byte === Char.tab;
}

/** Whether a byte in a string stands for itself. */
function isPlain(byte: number): boolean {
  return byte >= Char.space && byte < 0x80 && byte !== Char.quote && byte !== Char.backslash;
}

function isDigit(byte: number): boolean {
  return (byte - Char.zero) >>> 0 < 10;
}
