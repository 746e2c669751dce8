// A clock for leases. The monotonic clock stops while a machine is suspended, but time to live passes on the nodes.

import { performance } from "node:perf_hooks";

/** Fake timers replace the global. */
const RealDate = Date;
/** Smaller steps of the system clock, in milliseconds, are rounding or adjustments. */
const MIN_STEP = 100;
let lastOffset = RealDate.now() - performance.now();
let suspended = 0;

/** Monotonic milliseconds that include suspensions. A step of the system clock counts as one if it is forward. */
export function leaseTime(): number {
  const now = performance.now();
  const offset = RealDate.now() - now;
  if (offset - lastOffset >= MIN_STEP) suspended += offset - lastOffset;
  lastOffset = offset;
  return now + suspended;
}

/** Exponential back-off up to a second, with jitter. */
export function backOff(failures: number): number {
  return jitter(Math.min(1000, 20 * 2 ** failures));
}

/** A random time between half of `milliseconds` and all of it. */
export function jitter(milliseconds: number): number {
  return milliseconds * (0.5 + Math.random() / 2);
}
