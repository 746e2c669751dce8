import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { jitter, leaseTime } from "./clock";
import { QUEUE_VERSION } from "./connection";
import { checkTimeout } from "./dispatcher";
import { ConditionFailedError, falseIfConflict, KVError, RefusedError, UnknownOutcomeError } from "./errors";
import { nextSequence } from "./idempotency";
import type { KVMap } from "./map";
import {
  CALL_OPTIONS, checkInteger, checkOptions, checkText, Code, encodeRange, Operation, parseRevision,
} from "./operation";
import type { CallOptions, Revision } from "./options";
import { endOfWait, found, pause } from "./polling";
import type { Reply } from "./reply";
import { onAbort } from "./signals";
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
/** Further callers poll. Otherwise the waiters of one lock could keep its holder from taking another. */
const MAX_WAITERS = 2048;
/** Milliseconds between two looks at the clock. Timers do not count the time for which a machine is suspended. */
const CLOCK_CHECK = 500;

/** A lock that is renewed in the background. A paused holder can lose it, so pass `token` to the protected resource. */
export class Lock {
  /** The fencing token, which is greater for each later holder. */
  readonly token: bigint;
  private readonly controller = new AbortController();
  private timer: NodeJS.Timeout | undefined;
  private isRenewing = false;
  private wasReleased = false;
  private renewalDue: number;
  /** The cluster that last confirmed the lock. A new one may have lost it. */
  private cluster: string;

  /** @internal @param since When the request that last set the time to live was started, by `leaseTime`. */
  constructor(
    private readonly map: KVMap<string>,
    readonly key: string,
    readonly revision: Revision,
    private readonly ttl: number,
    private since: number,
  ) {
    const { epoch, offset } = parseRevision(revision);
    this.token = (BigInt(epoch) << BigInt(48)) | BigInt(offset);
    this.cluster = map.dispatcher.nodes.cluster;
    this.renewalDue = since + ttl / 3;
    this.check();
  }

  /** Aborted when the lock is lost or released. */
  get signal(): AbortSignal {
    if (leaseTime() >= this.since + this.ttl) this.end("The lock expired before it could be renewed.");
    return this.controller.signal;
  }

  /** False once the lock is lost or released, or no renewal has succeeded for its time to live. */
  get isHeld(): boolean {
    return !this.signal.aborted && this.cluster === this.map.dispatcher.nodes.cluster;
  }

  /** @internal Whether the lock ended before it was released. */
  get isLost(): boolean {
    return this.signal.aborted && !this.wasReleased;
  }

  /** Releases the lock, and returns whether it was still held. */
  async release(options?: CallOptions): Promise<boolean> {
    this.wasReleased ||= !this.signal.aborted;
    this.end("The lock was released.");
    return this.map.delete(this.key, { ...options, if: this.revision }).catch(falseIfConflict);
  }

  /** Releases the lock. If that fails, the lock expires, which is no reason to fail the work that it has protected. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => undefined);
  }

  private end(reason: string): void {
    if (this.controller.signal.aborted) return;
    clearTimeout(this.timer);
    this.controller.abort(new KVError(reason, { code: "lock-lost" }));
  }

  private readonly check = (): void => {
    clearTimeout(this.timer);
    if (this.signal.aborted) return;
    const now = leaseTime();
    if (!this.isRenewing && now >= this.renewalDue) void this.renew(now);
    else if (!this.isHeld) this.renewalDue = Math.min(this.renewalDue, now + CLOCK_CHECK);
    const due = this.isRenewing ? this.since + this.ttl : this.renewalDue;
    this.timer = setTimeout(this.check, Math.min(Math.ceil(due - now), CLOCK_CHECK)).unref();
  };

  private async renew(start: number): Promise<void> {
    const { map, key, ttl, controller: { signal } } = this;
    this.isRenewing = true;
    try {
      const isKept = await map.touch(key, ttl, { if: this.revision, signal }).catch(falseIfConflict);
      if (isKept) [this.since, this.cluster] = [start, map.dispatcher.nodes.cluster];
      else this.end("The lock was lost.");
    } catch {
      // Try again until the lock expires.
    }
    this.isRenewing = false;
    const now = leaseTime();
    this.renewalDue = now + Math.max(1, (this.since + ttl - now) / 3);
    this.check();
  }
}

/** @internal */
export async function withLock<Result>(
  acquiring: Promise<Lock>, action: (lock: Lock) => Result | Promise<Result>,
): Promise<Result> {
  const lock = await acquiring;
  try {
    const result = await action(lock);
    if (lock.isLost) throw lock.signal.reason;
    return result;
  } finally {
    await lock[Symbol.asyncDispose]();
  }
}

/** Frees a lock that has no holder. If that fails, the lock expires. */
function withdraw(map: KVMap<string>, key: string, revision: Revision): void {
  map.delete(key, { if: revision }).catch(() => undefined);
}

function withdrawIfGranted(map: KVMap<string>, key: string, request: Promise<Revision | false>): void {
  request.then((revision) => revision && withdraw(map, key, revision), () => undefined);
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

/** Like `create`, but also returns false if others are waiting. A wait of 0 can use a session key. */
function createIfNext(
  map: KVMap<string>, key: string, make: () => Operation, { signal, timeout }: CallOptions,
): Promise<Revision | false> {
  // The request outlives an abort, which would acknowledge its result before a grant could be withdrawn.
  const request = create(map, key, () => make().with({ range: encodeRange(0, 0) }), { timeout });
  return new Promise((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => {
      reject(signal!.reason);
      withdrawIfGranted(map, key, request);
    });
    request.finally(unsubscribe).then(resolve, reject);
  });
}

/** Like `create`, but waits. Returns undefined if the nodes or the map's mode do not support that. */
async function waitInLine(
  map: KVMap<string>, key: string, make: () => Operation, deadline: number, options: CallOptions,
): Promise<Revision | false | undefined> {
  const { signal, timeout = map.dispatcher.timeout } = options;
  signal?.throwIfAborted();
  if ((map.dispatcher.pool.home?.version ?? QUEUE_VERSION) < QUEUE_VERSION) return undefined;
  // The number of the ordinary key, once the caller waits.
  let sequence = 0;
  map.dispatcher.lockWaiters++;
  try {
    const revision = await createIfNext(map, key, make, options);
    if (revision) return revision;
    sequence = nextSequence();
    const wait = Math.max(0, Math.min(deadline - performance.now(), MAX_WAIT));
    const makeWaiting = (): Operation => make().withSequence(sequence).with({ waitsUntil: performance.now() + wait });
    return await create(map, key, makeWaiting, { signal, timeout: wait + checkTimeout(timeout) });
  } catch (error) {
    const cause = error instanceof UnknownOutcomeError ? error.cause : error;
    const isUnsupported = cause instanceof RefusedError && cause.status === 400;
    if (sequence !== 0 && (signal?.aborted || isUnsupported)) {
      // No frame cancels a write. Repeating it without a wait settles its result, so it cannot be granted later.
      withdrawIfGranted(map, key, create(map, key, () => make().withSequence(sequence), {}));
    }
    if (isUnsupported) return undefined;
    throw error;
  } finally {
    map.dispatcher.lockWaiters--;
  }
}

/** @internal */
export async function readHolder(map: KVMap<string>, key: string, options?: CallOptions): Promise<string | undefined> {
  checkOptions(options, CALL_OPTIONS);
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
    let since = leaseTime();
    const mayWait = wait > 0 && map.dispatcher.lockWaiters < MAX_WAITERS;
    const make = (): Operation =>
      new Operation(Code.put, map.id, key).withValue(map.codec, value).withOptions({ if: "absent", ttl });
    const waited = mayWait ? await waitInLine(map, key, make, deadline, { signal, timeout }) : undefined;
    const revision = waited ?? (await create(map, key, make, { signal, timeout }));
    if (revision) {
      if (leaseTime() - since < ttl / 2) return new Lock(map, key, revision, ttl, since);
      // The wait may have used up much of the time to live.
      since = leaseTime();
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
    if (!mayWait) await pause(Math.min(remaining, jitter(RECHECK)), { signal });
    if (!mayWait || waited !== undefined) continue;
    // This long poll returns as soon as the key does not exist.
    const conditions = { ifNoneMatch: "*", range: encodeRange(0, 0), wait: Math.min(remaining, RECHECK) };
    const read = (): Operation => new Operation(Code.get, map.id, key).with(conditions);
    const limit = RECHECK + (timeout ?? map.dispatcher.timeout);
    await map.dispatcher.call(read, () => undefined, { signal, timeout: limit });
  }
}
