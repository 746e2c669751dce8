// A call of the native UTF-8 encoder costs more than the rest of an operation. So the short texts of a frame are
// encoded in one call, and then copied to their records.

import type { Operation } from "./operation";

const MIN_OPERATIONS = 4;
/** For longer values, copying costs more than the call that it saves. */
const MAX_VALUE = 400;
const CAPACITY = 96 << 10;
/** Frames that are not staged after one with text other than ASCII, whose staging was wasted. */
const PAUSE = 64;

export function isShortText(value: unknown): value is string {
  return typeof value === "string" && value.length <= MAX_VALUE;
}

/** The map name, key and value of each operation whose value is a short text, one after the other. */
export class Staging {
  private readonly buffer = Buffer.allocUnsafeSlow(CAPACITY + 8);
  private readonly view = new DataView(this.buffer.buffer);
  private offset = 0;
  private pause = 0;

  /** Returns false if the operations have to be encoded one by one. Only ASCII has offsets that are known. */
  load(operations: readonly Operation[]): boolean {
    if (operations.length < MIN_OPERATIONS) return false;
    if (this.pause > 0) {
      this.pause--;
      return false;
    }
    let text = "";
    for (const { map, key, value } of operations) if (isShortText(value)) text = text + map + key + value;
    if (text.length === 0 || text.length > CAPACITY) return false;
    this.offset = 0;
    const isASCII = this.buffer.write(text) === text.length;
    // `copy` reads beyond the end.
    this.view.setFloat64(text.length, 0);
    if (!isASCII) this.pause = PAUSE;
    return isASCII;
  }

  /** Copies the next bytes, and overwrites up to 7 more. Eight ASCII bytes are never a NaN, which might be altered. */
  copy(target: DataView, at: number, length: number): void {
    const { view, offset } = this;
    for (let done = 0; done < length; done += 8) {
      target.setFloat64(at + done, view.getFloat64(offset + done, true), true);
    }
    this.offset = offset + length;
  }
}
