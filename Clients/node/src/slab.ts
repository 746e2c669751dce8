// Memory for the copies of values that wait for their reply. Allocating and collecting new memory costs more than
// copying them.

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
  private readonly words = new Int32Array(this.memory);
  private used = 0;
  private values = 0;

  /** Returns a slab with space for a value, or undefined if that is too long. */
  static withSpace(length: number): Slab | undefined {
    if (length > MAX_SHARED) return undefined;
    if (Slab.current.used + length > SIZE) Slab.current = Slab.idle.pop() ?? new Slab();
    return Slab.current;
  }

  copy(value: Uint8Array): Uint8Array {
    const copy = this.allocate(value.length);
    copy.set(value);
    return copy;
  }

  /** Copies the first `length` bytes. For a short value, a loop costs less than a view of them. */
  copyStart(source: Int32Array, length: number): Uint8Array {
    const { words } = this;
    for (let from = 0, to = this.used >> 2; from << 2 < length; ) words[to++] = source[from++];
    return this.allocate(length);
  }

  /** Reports that one copy will never be read again. */
  release(): void {
    if (--this.values > 0) return;
    this.used = 0;
    if (this !== Slab.current && Slab.idle.length < MAX_IDLE) Slab.idle.push(this);
  }

  private allocate(length: number): Uint8Array {
    const bytes = new Uint8Array(this.memory, this.used, length);
    this.used += (length + 7) & ~7;
    this.values++;
    return bytes;
  }
}
