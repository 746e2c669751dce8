// A call of the native UTF-8 encoder costs more than the rest of an operation. So the short texts of a frame are
// encoded in one call, and then copied to their records.

import type { Operation } from "./operation";
import { copyText } from "./words";

const MIN_OPERATIONS = 4;
/** For longer values, copying costs more than the call that it saves. */
const MAX_VALUE = 400;
const CAPACITY = 96 << 10;
/** Frames that are not staged after one with text other than ASCII, whose staging was wasted. */
const PAUSE = 64;
const buffer = Buffer.allocUnsafeSlow(CAPACITY + 8);
const view = new DataView(buffer.buffer);

export function isShortText(value: unknown): value is string {
  return typeof value === "string" && value.length <= MAX_VALUE;
}

/** The map name, key and value of each operation whose value is a short text, one after the other. */
export class Staging {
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
    for (const { map, key, value } of operations) {
      if (!isShortText(value)) continue;
      // Reading a character also flattens a concatenated string, which makes it cheap to copy.
      if (value !== "" && value.charCodeAt(0) >= 0x80) return false;
      text = text + map + key + value;
    }
    if (text.length === 0 || text.length > CAPACITY) return false;
    this.offset = 0;
    const isASCII = buffer.write(text) === text.length;
    // `copy` reads beyond the end.
    view.setFloat64(text.length, 0);
    if (!isASCII) this.pause = PAUSE;
    return isASCII;
  }

  /** Copies the next bytes, and returns their end in `target`. It overwrites up to 7 more. */
  copy(target: DataView, start: number, length: number): number {
    copyText(view, this.offset, target, start, length);
    this.offset += length;
    return start + length;
  }
}
