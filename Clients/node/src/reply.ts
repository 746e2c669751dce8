// The decoding of results and records.

import { EMPTY, padded, Position, viewOf } from "./operation";
import type { Revision } from "./options";
import { digest, xxh3 } from "./xxh3";

/** The byte before the name of a map with a mode. For logs, it stands in for that name. */
export const enum Mark { none = 0, cache = 1, log = 2, atomic = 4 }

/** The result of an operation. The object and its buffer are reused, so it is only valid during the callback. */
export class Reply implements Position {
  status = 0;
  partition = 0;
  epoch = 0;
  offset = 0;
  isCutOff = false;
  buffer = EMPTY;
  /** The range of the value, the page or the error message. */
  start = 0;
  end = 0;
  /** When the value expires, in milliseconds since 1970; 0 for never. */
  expiry = 0;

  /** Reads the result at `at`, and returns the offset of the next one. */
  read(buffer: Buffer, view: DataView, at: number): number {
    const length = view.getUint32(at + 4, true);
    const body = at + 24;
    this.buffer = buffer;
    this.status = view.getUint16(at + 2, true);
    this.partition = view.getUint16(at + 8, true);
    this.isCutOff = buffer[at + 11] === 2;
    this.epoch = view.getUint32(at + 12, true);
    this.offset = u48(view, at + 16);
    this.start = body;
    this.end = body + length;
    this.expiry = 0;
    if (buffer[at + 10] === 1) {
      this.start = nameStart(buffer, body) + buffer[body + 26] + view.getUint16(body + 24, true);
      if (buffer[body + 27] & 0x80) this.expiry = u48(view, body + 28);
    } else if (buffer[at + 10] === 4) {
      this.start += 8;
    }
    return body + padded(length);
  }

  get revision(): Revision {
    return `${this.partition}-${this.epoch}-${this.offset}`;
  }

  text(): string {
    return this.buffer.toString("utf8", this.start, this.end);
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

/** The partition of a key that follows its map's name, including any mark, at `at`. */
export function partitionAt(view: DataView, at: number, mapLength: number, keyLength: number): number {
  const isAtomic = mapLength > 0 && view.getUint8(at) === Mark.atomic;
  xxh3(view, at, isAtomic ? mapLength : mapLength + keyLength, 0, mapLength);
  return digest[1] >>> 22;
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
