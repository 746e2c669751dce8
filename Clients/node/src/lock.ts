import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { ConditionFailedError, falseIfConflict, KVError } from "./errors";
import type { KVMap } from "./map";
import { CALL_OPTIONS, checkInteger, checkOptions, Code, encodeRange, Operation, parseRevision } from "./operation";
import type { CallOptions, Revision } from "./options";
import { found, pause } from "./polling";
import type { Reply } from "./reply";
import { clearTimeout, setTimeout } from "./timers";

export interface LockOptions extends CallOptions {
  /** Milliseconds after which the lock expires if its holder stops renewing it. The default is 30,000. */
  ttl?: number;
  /** Milliseconds to wait for another holder, then a `ConditionFailedError`. The default is the client's timeout. */
  wait?: number;
}

/** Milliseconds after which a waiting client tries again, even without a change of the key. */
const RECHECK = 1000;

/** A lock that is renewed in the background. A paused holder can lose it, so pass `token` to the protected resource. */
export class Lock {
  /** The fencing token, which is greater for each later holder. */
  readonly token: bigint;
  /** Aborted when the lock is lost or released. */
  readonly signal: AbortSignal;
  private readonly controller = new AbortController();
  private expiry: NodeJS.Timeout | undefined;

  /** @internal */
  constructor(
    private readonly map: KVMap<string>,
    readonly key: string,
    readonly revision: Revision,
    private readonly ttl: number,
    since: number,
  ) {
    const { epoch, offset } = parseRevision(revision);
    this.token = (BigInt(epoch) << BigInt(48)) | BigInt(offset);
    this.signal = this.controller.signal;
    void this.renew(since);
  }

  /** Releases the lock, and returns whether it was still held. */
  async release(options?: CallOptions): Promise<boolean> {
    this.end("The lock was released.");
    return this.map.delete(this.key, { ...options, if: this.revision }).catch(falseIfConflict);
  }

  private end(reason: string): void {
    clearTimeout(this.expiry);
    this.controller.abort(new KVError(reason));
  }

  /** @param since When the request that last set the time to live was started. */
  private async renew(since: number): Promise<void> {
    const { map, key, ttl, signal } = this;
    while (!signal.aborted) {
      clearTimeout(this.expiry);
      const remaining = Math.max(0, since + ttl - performance.now());
      this.expiry = setTimeout(() => this.end("The lock expired before it could be renewed."), remaining).unref();
      await pause(remaining / 3, { signal, isBackground: true });
      const start = performance.now();
      try {
        if (await map.touch(key, ttl, { if: this.revision, signal }).catch(falseIfConflict)) since = start;
        else this.end("The lock was lost.");
      } catch {
        // Try again until the lock expires.
        if (start >= since + ttl) this.end("The lock expired before it could be renewed.");
      }
    }
  }
}

/** Frees a lock that has no holder. If that fails, the lock expires. */
function withdraw(map: KVMap<string>, key: string, revision: Revision): void {
  map.delete(key, { if: revision }).catch(() => undefined);
}

function create(map: KVMap<string>, key: string, ttl: number, options: CallOptions): Promise<Revision> {
  // The quotes make the value readable in a JSON map, too.
  const make = (): Operation =>
    new Operation(Code.put, map.id, key).withValue(map.codec, `"${randomUUID()}"`).withOptions({ if: "absent", ttl });
  const onLateReply = (reply: Reply): void => {
    if (reply.status < 300) withdraw(map, key, reply.revision);
  };
  return map.dispatcher.call(make, (reply) => found(reply).revision, { ...options, onLateReply });
}

/** @internal */
export async function acquire(map: KVMap<string>, key: string, options: LockOptions): Promise<Lock> {
  const { ttl = 30_000, wait = map.dispatcher.timeout, signal, timeout } = options;
  checkOptions(options, ["ttl", "wait", ...CALL_OPTIONS]);
  checkInteger(ttl, "ttl", 100, 2 ** 31 - 1);
  if (!(wait >= 0)) throw new RangeError(`wait must be a number of milliseconds, but is ${wait}.`);
  const deadline = performance.now() + wait;
  for (;;) {
    let since = performance.now();
    const revision = await create(map, key, ttl, { signal, timeout }).catch(falseIfConflict);
    if (revision) {
      if (performance.now() - since < ttl / 2) return new Lock(map, key, revision, ttl, since);
      // Retries have used up much of the time to live.
      since = performance.now();
      try {
        const isHeld = await map.touch(key, ttl, { if: revision, signal, timeout }).catch(falseIfConflict);
        if (isHeld) return new Lock(map, key, revision, ttl, since);
      } catch (error) {
        withdraw(map, key, revision);
        throw error;
      }
    }
    const remaining = Math.ceil(deadline - performance.now());
    if (remaining <= 0) throw new ConditionFailedError(`The lock ${JSON.stringify(key)} is held by another client.`);
    // This long poll returns as soon as the key does not exist.
    const conditions = { ifNoneMatch: "*", range: encodeRange(0, 0), wait: Math.min(remaining, RECHECK) };
    const make = (): Operation => new Operation(Code.get, map.id, key).with(conditions);
    const limit = RECHECK + (timeout ?? map.dispatcher.timeout);
    await map.dispatcher.call(make, () => undefined, { signal, timeout: limit });
  }
}
