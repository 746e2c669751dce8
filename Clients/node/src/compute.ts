// Computes a missing value once, however many callers ask for it.

import { falseIfConflict, UnavailableError } from "./errors";
import type { KVMap } from "./map";
import { CALL_OPTIONS, checkOptions, checkTTL } from "./operation";
import type { CallOptions } from "./options";

/** `timeout` applies to each request. */
export interface ComputeOptions extends CallOptions {
  /** The time to live of a computed value, in milliseconds; `Infinity` for none. */
  ttl?: number;
  /** Milliseconds to wait for other callers, then an `UnavailableError`. By default there is no limit. */
  wait?: number;
}

/** @internal The map of the values may be a cache, and its listings and watchers should not see locks. */
export const LOCK_SUFFIX = ".locks";
const LOCK_TTL = 10_000;

/** @internal */
export async function getOrCompute<T>(
  map: KVMap<T>, locks: KVMap<string>, key: string, compute: () => T | Promise<T>, options: ComputeOptions,
): Promise<T> {
  checkOptions(options, ["ttl", "wait", ...CALL_OPTIONS]);
  const { ttl, wait = Infinity, ...call } = options;
  if (ttl !== undefined && ttl !== Infinity) checkTTL(ttl);
  const cached = await map.get(key, call);
  if (cached !== undefined) return cached;
  const lock = await locks.lock(key, { ...call, ttl: LOCK_TTL, wait }).catch(falseIfConflict);
  if (!lock) throw new UnavailableError(`Another caller is still computing the value of ${JSON.stringify(key)}.`);
  try {
    const stored = await map.get(key, { ...call, read: "linearizable" });
    if (stored !== undefined) return stored;
    const value = await compute();
    // A value that was stored during the computation may be newer, so it stays.
    await map.set(key, value, { ...call, ttl, if: "absent" }).catch(falseIfConflict);
    return value;
  } finally {
    await lock.release({ timeout: call.timeout }).catch(() => undefined);
  }
}
