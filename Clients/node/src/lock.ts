import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { checkTimeout } from "./dispatcher";
import { ConditionFailedError, falseIfConflict, KVError, RefusedError, UnknownOutcomeError } from "./errors";
import type { KVMap } from "./map";
import {
  CALL_OPTIONS, checkInteger, checkOptions, checkText, Code, encodeRange, nextSequence, Operation, parseRevision,
} from "./operation";
import type { CallOptions, Revision } from "./options";
import { endOfWait, found, pause } from "./polling";
import type { Reply } from "./reply";
import { clearTimeout, setTimeout } from "./timers";

export interface LockOptions extends CallOptions {
  /** Milliseconds after which the lock expires if its holder stops renewing it. The default is 30,000. */
  ttl?: number;
  /** Milliseconds to wait for another holder, then a `ConditionFailedError`. The default is the client's timeout. */
  wait?: number;
  /** The name that `lockHolder` returns. The default is a random UUID. */
  holder?: string;
}

/** Milliseconds after which a polling client tries again, even without a change of the key. */
const RECHECK = 1000;
/** Milliseconds that one request waits. The next one joins the end of the line. */
const MAX_WAIT = 300_000;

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

/** Returns false if the lock is taken. */
function create(
  map: KVMap<string>, key: string, make: () => Operation, options: CallOptions,
): Promise<Revision | false> {
  const onLateReply = (reply: Reply): void => {
    if (reply.status < 300) withdraw(map, key, reply.revision);
  };
  return map.dispatcher.call(make, (reply) => found(reply).revision, { ...options, onLateReply })
    .catch(falseIfConflict);
}

/** Like `create`, but waits. Returns undefined if the nodes or the map's mode do not support that. */
async function waitInLine(
  map: KVMap<string>, key: string, make: () => Operation, deadline: number, options: CallOptions,
): Promise<Revision | false | undefined> {
  const { signal, timeout = map.dispatcher.timeout } = options;
  signal?.throwIfAborted();
  const wait = Math.max(0, Math.min(deadline - performance.now(), MAX_WAIT));
  const makeWaiting = (): Operation => make().with({ waitsUntil: performance.now() + wait });
  try {
    return await create(map, key, makeWaiting, { signal, timeout: wait + checkTimeout(timeout) });
  } catch (error) {
    if (signal?.aborted) {
      // No frame cancels a write. Repeating it without a wait settles its result, so it cannot be granted later.
      create(map, key, make, {}).then((revision) => revision && withdraw(map, key, revision), () => undefined);
    }
    const cause = error instanceof UnknownOutcomeError ? error.cause : error;
    if (cause instanceof RefusedError && cause.status === 400) return undefined;
    throw error;
  }
}

/** @internal */
export async function readHolder(map: KVMap<string>, key: string, options?: CallOptions): Promise<string | undefined> {
  const value = await map.get(key, { ...options, read: "linearizable" });
  // Other clients may store the name as plain text.
  try {
    return value?.startsWith('"') ? JSON.parse(value) : value;
  } catch {
    return value;
  }
}

/** @internal */
export async function acquire(map: KVMap<string>, key: string, options: LockOptions): Promise<Lock> {
  const { ttl = 30_000, wait = map.dispatcher.timeout, holder = randomUUID(), signal, timeout } = options;
  checkOptions(options, ["ttl", "wait", "holder", ...CALL_OPTIONS]);
  checkInteger(ttl, "ttl", 100, 2 ** 31 - 1);
  const deadline = endOfWait(wait);
  // The quotes make the value readable in a JSON map, too.
  const value = JSON.stringify(checkText(holder, "holder"));
  for (;;) {
    let since = performance.now();
    const sequence = nextSequence();
    const make = (): Operation =>
      new Operation(Code.put, map.id, key).withValue(map.codec, value).withOptions({ if: "absent", ttl })
        .withSequence(sequence);
    const waited = wait > 0 ? await waitInLine(map, key, make, deadline, { signal, timeout }) : undefined;
    const revision = waited ?? (await create(map, key, make, { signal, timeout }));
    if (revision) {
      if (performance.now() - since < ttl / 2) return new Lock(map, key, revision, ttl, since);
      // The wait may have used up much of the time to live.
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
    if (waited !== undefined) continue;
    // This long poll returns as soon as the key does not exist.
    const conditions = { ifNoneMatch: "*", range: encodeRange(0, 0), wait: Math.min(remaining, RECHECK) };
    const read = (): Operation => new Operation(Code.get, map.id, key).with(conditions);
    const limit = RECHECK + (timeout ?? map.dispatcher.timeout);
    await map.dispatcher.call(read, () => undefined, { signal, timeout: limit });
  }
}
