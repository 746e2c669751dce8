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
  private used = 0;
  private values = 0;

  /** Returns a slab with space for a value, or undefined if that is too long. */
  static withSpace(length: number): Slab | undefined {
    if (length > MAX_SHARED) return undefined;
    if (Slab.current.used + length > SIZE) Slab.current = Slab.idle.pop() ?? new Slab();
    return Slab.current;
  }

  copy(value: Uint8Array): Uint8Array {
    const copy = new Uint8Array(this.memory, this.used, value.length);
    copy.set(value);
    this.used += (value.length + 7) & ~7;
    this.values++;
    return copy;
  }

  /** Reports that one copy will never be read again. */
  release(): void {
    if (--this.values > 0) return;
    this.used = 0;
    if (this !== Slab.current && Slab.idle.length < MAX_IDLE) Slab.idle.push(this);
  }
}
