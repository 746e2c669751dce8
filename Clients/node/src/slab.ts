// Memory for the copies of values that wait for their reply. Node's own pool has 8 KiB, and allocating and collecting
// such a pool for every few values costs more than copying them.

import { markAsUntransferable } from "node:worker_threads";

const SIZE = 64 << 10;
/** Longer values would leave much of a slab unused. */
const MAX_SHARED = SIZE / 8;
let slab: ArrayBuffer;
let free = 0;

/** Like `Buffer.allocUnsafe`. The result keeps its whole slab alive, so it should be short-lived. */
export function allocate(length: number): Buffer {
  if (length > MAX_SHARED) return Buffer.allocUnsafe(length);
  if (length >= free) {
    [slab, free] = [Buffer.allocUnsafeSlow(SIZE).buffer, SIZE];
    // Transferring one value to a worker thread would otherwise empty its neighbours.
    markAsUntransferable(slab);
  }
  const buffer = Buffer.from(slab, SIZE - free, length);
  free -= (length + 7) & ~7;
  return buffer;
}
