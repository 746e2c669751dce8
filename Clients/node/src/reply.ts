// The decoding of results and records.

// The global `Buffer` is a getter, which would be called for each value.
import { Buffer } from "node:buffer";
import type { Position } from "./operation";
import type { Revision } from "./options";
import { partitionAt, PARTITIONS } from "./partitions";
import { EMPTY, padded, viewOf } from "./writer";

/** Values up to this length are decoded together with their neighbours. */
export const MAX_SHARED = 256;
/** A slice keeps its parent string alive, so the parent is at most this many times as long as its first value. */
const SHARING = 12;
/** Binary values of one frame share memory of up to this size. */
const MAX_ARENA = 64 << 10;
/** By partition, how its revisions start. Epochs rarely change, and formatting three numbers is slow. */
const revisionPrefixes = new Array<{ epoch: number; text: string } | undefined>(PARTITIONS).fill(undefined);

/** The result of an operation. The object and its buffer are reused, so it is only valid during the callback. */
export class Reply implements Position {
  status = 0;
  partition = 0;
  epoch = 0;
  offset = 0;
  isCutOff = false;
  /** The number of the error code; 0 if the status says it all. */
  cause = 0;
  /** Whether the value is a stored one, and whether that is labelled as JSON. */
  isRecord = false;
  isJSON = false;
  buffer = EMPTY;
  /** The range of the value, the page or the error message. */
  start = 0;
  end = 0;
  /** When the value expires, in milliseconds since 1970; 0 for never. */
  expiry = 0;
  private view = viewOf(EMPTY);
  private frameEnd = 0;
  /** A part of the frame as Latin-1, and where it starts. */
  private decoded = "";
  private decodedStart = 0;
  /** The memory of `buffer`, which is slow to look up. */
  private memory: ArrayBufferLike | undefined = undefined;
  /** The memory of `sharedCopy`, and its free range. */
  private arena = EMPTY.buffer;
  private arenaStart = 0;
  private arenaEnd = 0;

  beginFrame(buffer: Buffer, view: DataView, end: number): void {
    this.buffer = buffer;
    this.view = view;
    this.frameEnd = end;
    this.decoded = "";
    this.decodedStart = 0;
    this.memory = undefined;
    this.arenaStart = this.arenaEnd = 0;
  }

  /** Reads the result at `at`, and returns the offset of the next one. */
  read(at: number): number {
    const { buffer, view } = this;
    const length = view.getUint32(at + 4, true);
    const body = at + 24;
    this.status = view.getUint16(at + 2, true);
    this.partition = view.getUint16(at + 8, true);
    this.isCutOff = buffer[at + 11] === 2;
    this.epoch = view.getUint32(at + 12, true);
    this.offset = u48(view, at + 16);
    this.start = body;
    this.end = body + length;
    this.expiry = 0;
    this.cause = buffer[at + 10] === 3 && this.offset === 0 ? this.epoch : 0;
    this.isRecord = buffer[at + 10] === 1;
    if (this.isRecord) {
      const flags = buffer[body + 27];
      this.isJSON = (flags & 0x40) !== 0 && buffer[body + (flags & 0x80 ? 36 : 28)] === 1;
      this.start = nameStart(buffer, body) + buffer[body + 26] + view.getUint16(body + 24, true);
      if (flags & 0x80) this.expiry = u48(view, body + 28);
    } else if (buffer[at + 10] === 4) {
      this.start += 8;
    }
    return body + padded(length);
  }

  get revision(): Revision {
    const { partition, epoch } = this;
    let prefix = revisionPrefixes[partition];
    if (prefix?.epoch !== epoch) prefix = revisionPrefixes[partition] = { epoch, text: `${partition}-${epoch}-` };
    return prefix.text + this.offset;
  }

  text(): string {
    return this.buffer.toString("utf8", this.start, this.end);
  }

  /** The value, if it is short and ASCII. */
  shortASCII(): string | undefined {
    const { view, start, end } = this;
    const length = end - start;
    if (length < 4 || length > MAX_SHARED) return undefined;
    let bits = view.getInt32(end - 4, true) | view.getInt32(Math.max(start, end - 8), true);
    for (let at = start; at < end - 8; at += 8) bits |= view.getInt32(at, true) | view.getInt32(at + 4, true);
    return bits & 0x80808080 ? undefined : this.ascii(start, end);
  }

  /** A part of a short value. Neighbours share a call of the native decoder, which is most of the cost. */
  ascii(from: number, to: number): string {
    if (to > this.decodedStart + this.decoded.length) {
      const { start, end } = this;
      this.decoded = this.buffer.toString("latin1", start, Math.min(this.frameEnd, start + SHARING * (end - start)));
      this.decodedStart = start;
    }
    return this.decoded.slice(from - this.decodedStart, to - this.decodedStart);
  }

  /** A copy that shares an allocation with its neighbours. Like those from Node's pool, it is aligned to 8 bytes. */
  sharedCopy(): Buffer {
    const { view, start, end } = this;
    const length = end - start;
    if (this.arenaStart + length >= this.arenaEnd) {
      const arena = Buffer.allocUnsafe(Math.max(length, Math.min(MAX_ARENA, this.frameEnd - start)));
      this.arena = arena.buffer;
      this.arenaStart = arena.byteOffset;
      this.arenaEnd = arena.byteOffset + arena.length;
    }
    const copy = Buffer.from(this.arena, this.arenaStart, length);
    copy.set(new Uint8Array((this.memory ??= view.buffer), view.byteOffset + start, length));
    this.arenaStart += padded(length);
    return copy;
  }

  copy(): Buffer {
    return Buffer.from(this.buffer.subarray(this.start, this.end));
  }
}

function u48(view: DataView, at: number): number {
  return view.getUint32(at, true) + view.getUint16(at + 4, true) * 2 ** 32;
}

/** Where the map's name begins in the record at `at`. */
function nameStart(buffer: Buffer, at: number): number {
  const flags = buffer[at + 27];
  const type = at + (flags & 0x80 ? 36 : 28);
  if (!(flags & 0x40)) return type;
  return buffer[type] === 255 ? type + 2 + buffer[type + 1] : type + 1;
}

/** A record in a page. */
export interface StoredRecord extends Position {
  key: Buffer;
  /** Undefined for a deletion, or if the value was omitted. */
  value: Buffer | undefined;
  revision: Revision;
}

/** Reads up to `count` records from `at` on. */
export function readRecords(page: Buffer, at: number, count: number): StoredRecord[] {
  const view = viewOf(page);
  const records: StoredRecord[] = [];
  while (records.length < count && at < page.length) {
    const length = view.getUint32(at, true);
    const flags = page[at + 27];
    const name = nameStart(page, at);
    const key = name + page[at + 26];
    const value = key + view.getUint16(at + 24, true);
    const partition = partitionAt(view, name, key - name, value - key);
    // A touch keeps the value's revision, which then precedes the content type.
    const revision = flags & 0x20 ? at + (flags & 0x80 ? 38 : 30) : at + 8;
    const hasValue = (flags & 7) === 1 || (flags & 7) === 5;
    records.push({
      partition,
      epoch: view.getUint32(at + 8, true),
      offset: u48(view, at + 12),
      key: page.subarray(key, value),
      value: hasValue ? page.subarray(value, at + length) : undefined,
      revision: `${partition}-${view.getUint32(revision, true)}-${u48(view, revision + 4)}`,
    });
    at += padded(length);
  }
  return records;
}

export function readU64(page: Buffer, at: number): number {
  return Number(page.readBigUInt64LE(at));
}

const MILLISECONDS: Record<string, number> = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5 };

/** Converts a duration such as "30s" to milliseconds. */
export function parseDuration(duration: string): number {
  return parseInt(duration) * MILLISECONDS[duration.replace(/\d+/, "")];
}
