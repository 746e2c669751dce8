// Memory for the copies of values that wait for their reply. Allocating and collecting new memory costs more than
// copying them.

import { copyText } from "./words";

const SIZE = 64 << 10;
/** Longer values would leave much of a slab unused. */
const MAX_SHARED = SIZE / 8;
/** Unused slabs that are kept. */
const MAX_IDLE = 8;

/** Its memory is reused once all its values are released. Otherwise it is left to the garbage collector. */
export class Slab {
  private static readonly idle: Slab[] = [];
  private static current = new Slab();
  private readonly memory = Buffer.allocUnsafeSlow(SIZE).buffer;
  private readonly view = new DataView(this.memory);
  private used = 0;
  private values = 0;

  /** Returns a slab with space for a value, or undefined if that is too long. */
  static withSpace(length: number): Slab | undefined {
    if (length > MAX_SHARED) return undefined;
    if (Slab.current.used + length > SIZE) Slab.current = Slab.idle.pop() ?? new Slab();
    return Slab.current;
  }

  copy(value: Uint8Array): Uint8Array {
    const copy = new Uint8Array(this.memory, this.allocate(value.length), value.length);
    copy.set(value);
    return copy;
  }

  /** Copies the first `length` bytes of a text. */
  copyShort(source: DataView, length: number): ShortCopy {
    const start = this.allocate(length);
    copyText(source, 0, this.view, start, length);
    return new ShortCopy(this.view, start, length);
  }

  /** Reports that one copy will never be read again. */
  release(): void {
    if (--this.values > 0) return;
    this.used = 0;
    if (this !== Slab.current && Slab.idle.length < MAX_IDLE) Slab.idle.push(this);
  }

  /** Returns the offset. */
  private allocate(length: number): number {
    const start = this.used;
    this.used += (length + 7) & ~7;
    this.values++;
    return start;
  }
}

/** A short text in a slab. It costs less to create and to copy than a typed array. */
export class ShortCopy {
  constructor(private readonly view: DataView, private readonly start: number, readonly length: number) {}

  get bytes(): Uint8Array {
    return new Uint8Array(this.view.buffer, this.start, this.length);
  }

  /** Returns the end of the value in `target`. It overwrites up to 7 more bytes. */
  copyTo(target: DataView, at: number): number {
    copyText(this.view, this.start, target, at, this.length);
    return at + this.length;
  }
}
