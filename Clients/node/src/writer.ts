// The encoding of operations. Sources/Wire/Wire.docc/Frames.md specifies every byte.

import { writeKey } from "./idempotency";
import type { Conditions, Operation, Position } from "./operation";
import { ShortCopy } from "./slab";
import { isShortText, Staging } from "./staging";
import { digest, xxh3 } from "./xxh3";

const enum Flag {
  revision = 0x01, minimum = 0x02, idempotency = 0x04, ifNoneMatch = 0x10, pointer = 0x20, concern = 0x40,
  listing = 0x80, range = 0x100, bounds = 0x200,
}

export const EMPTY = Buffer.alloc(0);
const staging = new Staging();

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
  return 112 + texts + operation.contentType.length + operation.map.length + 3 * operation.key.length;
}

/** An upper bound for the size of an operation. */
export function sizeBound(operation: Operation): number {
  const value = operation.value;
  return headBound(operation) + (typeof value === "string" ? 3 * value.length : value?.length ?? 0);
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
    else if (value instanceof ShortCopy) this.end = value.copyTo(view, this.end);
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
      this.end = writeKey(this.view, this.end, operation);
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

export function recordChecksum(view: DataView, start: number, valueStart: number, value: Uint8Array): number {
  xxh3(viewOf(value), 0, value.length, 0, 0);
  xxh3(view, start + 8, valueStart - start - 8, digest[1], digest[0]);
  return digest[0];
}

/** The value of an operation as bytes. */
export function bytesOf({ value }: Operation): Uint8Array {
  if (value instanceof ShortCopy) return value.bytes;
  return typeof value === "string" ? Buffer.from(value) : value ?? EMPTY;
}
