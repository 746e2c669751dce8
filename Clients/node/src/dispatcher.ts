import { performance } from "node:perf_hooks";
import { Call, CallListener, Calls, deadlineOf, Decoder, DispatchOptions, Results } from "./calls";
import { backOff } from "./clock";
import { CODE_VERSION, Connection } from "./connection";
import { causeOf, DecodeError, KVError, refusal, UnavailableError, UnknownOutcomeError } from "./errors";
import { Protection, Sessions } from "./idempotency";
import { Lanes } from "./lanes";
import { ClientMetrics, outcomeOf } from "./metrics";
import { Misses } from "./misses";
import type { Nodes } from "./nodes";
import { Code, encodeRange, LINEARIZABLE, Operation, Position, Traffic } from "./operation";
import { Paced, Pacer } from "./pacer";
import { Pool, PoolListener, PoolSettings } from "./pool";
import type { Reply } from "./reply";
import { setTimeout } from "./timers";
import { Written } from "./written";

/** A lone call with this many operations is sent at once. Waiting for others would cost more than sharing saves. */
const FULL_FRAME = 32;
/** Milliseconds for which a long poll waits at the node. */
export const POLL = 5000;
/** Milliseconds that a node gets after the timeout of `send` to report that the request was not applied. */
const SEND_GRACE = 500;
/** Is added to a worker's status that would otherwise be taken for a node's. */
const HANDLER_OFFSET = 1000;
/** How often, and for how many milliseconds after its node was found to be cut off, a read waits for another node. */
const CUT_OFF_ATTEMPTS = 4;
const CUT_OFF_SEARCH = 1000;
const NO_OPTIONS: DispatchOptions = {};

export interface DispatcherSettings extends PoolSettings {
  timeout: number;
  idempotent: boolean;
}

export function checkTimeout(timeout: number): number {
  if (typeof timeout === "number" && timeout > 0) return timeout;
  throw new RangeError(`timeout must be a positive number of milliseconds, but is ${String(timeout)}.`);
}

/** Coalesces operations into frames, and decides from each reply whether to finish or retry its operation. */
export class Dispatcher implements PoolListener, CallListener, Paced {
  readonly timeout: number;
  readonly calls: Calls = new Calls(this);
  readonly pool: Pool;
  readonly misses = new Misses();
  /** The calls that wait for a lock at a node. */
  lockWaiters = 0;
  isClosed = false;

  private readonly isIdempotent: boolean;
  private readonly lanes: Lanes;
  private readonly sessions = new Sessions();
  private written = new Written();
  /** New operations, and those to send again, which have their lane already. */
  private queue: Operation[] = [];
  private retries: Operation[] = [];
  private retryCount = 0;
  private readonly pacer: Pacer = new Pacer(this);
  private closing: Promise<void> | undefined;

  constructor(
    readonly nodes: Nodes,
    settings: DispatcherSettings,
    readonly emit: (event: string, ...details: string[]) => void,
  ) {
    this.timeout = settings.timeout;
    this.isIdempotent = settings.idempotent;
    this.pool = new Pool(nodes, settings, this);
    this.lanes = new Lanes(this.pool);
  }

  get isConnected(): boolean {
    return this.pool.home !== undefined;
  }

  get hasCalls(): boolean {
    return this.calls.pending.size > 0;
  }

  get hasForegroundCalls(): boolean {
    return this.calls.foreground > 0;
  }

  get metrics(): ClientMetrics {
    const connections = [...this.pool.connections].filter(({ isOpen }) => isOpen).length;
    const { outcomes, foreground } = this.calls;
    return { calls: { ...outcomes }, pendingCalls: foreground, retries: this.retryCount, connections };
  }

  /** Keeps the token, TLS keys and pending values out of logs that contain a client or a map. */
  toJSON(): object {
    return { isConnected: this.isConnected, isClosed: this.isClosed };
  }

  [Symbol.for("nodejs.util.inspect.custom")](): object {
    return this.toJSON();
  }

  /** Executes an operation. Errors of `make` reject the promise. */
  call<T>(make: () => Operation, decode: Decoder<T>, options?: DispatchOptions): Promise<T> {
    try {
      return this.submit([make()], decode, options, undefined);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Executes operations independently of each other. */
  callAll<T>(operations: Operation[], decode: Decoder<T>, options?: DispatchOptions): Promise<Results<T>> {
    const results = { values: new Array<T>(operations.length), errors: undefined };
    if (operations.length === 0) return Promise.resolve(results);
    try {
      return this.submit(operations, decode, options, results);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Ends long polls, waits for the other calls, and disconnects. */
  close(): Promise<void> {
    this.isClosed = true;
    return (this.closing ??= new Promise<void>((resolve) => {
      this.calls.onIdle = resolve;
      for (const call of this.calls.pending) {
        const { traffic, code } = call.operations[0];
        // What a waiting write may have been granted expires by itself.
        const isPoll = (traffic === Traffic.poll && code !== Code.finishJob) || traffic === Traffic.ring;
        if (isPoll) this.onAbort(call, new UnavailableError("The client was closed."));
      }
      if (!this.hasCalls) resolve();
    }).then(() => {
      this.calls.stop();
      this.pool.close();
    }));
  }

  /** Records a write, so that later reads see it. */
  noteWrite(map: string, key: string, position: Position): void {
    this.learnMode(map, key, position.partition);
    this.written.note(position, undefined);
  }

  private submit(
    operations: Operation[],
    decode: Decoder<unknown>,
    given: DispatchOptions | undefined,
    results: Call["results"],
  ): Promise<any> {
    const options = given ?? NO_OPTIONS;
    if (typeof options !== "object") throw new TypeError(`The options must be an object, not a ${typeof options}.`);
    const timeout = options.timeout === undefined ? this.timeout : checkTimeout(options.timeout);
    const { signal } = options;
    if (signal?.aborted) throw signal.reason;
    if (this.isClosed) throw new UnavailableError("The client was closed.");
    const first = operations[0];
    const remaining = operations.length;
    let resolve!: Call["resolve"], reject!: Call["reject"];
    const promise = new Promise((onResult, onError) => {
      resolve = onResult;
      reject = onError;
    });
    const call: Call = {
      operations, decode, resolve, reject, options, signal, results, remaining, turn: this.calls.currentTurn(),
      timeout: first.code === Code.send ? timeout + SEND_GRACE : timeout, reason: undefined,
      start: this.calls.onCall ? performance.now() : 0, previous: undefined, next: undefined,
    };
    this.calls.add(call);
    // The operations of a call are all of one kind.
    const protection = first.protectionFor(this.isIdempotent);
    for (let index = 0; index < remaining; index++) {
      const operation = operations[index];
      operation.call = call;
      operation.index = index;
      operation.protection = protection;
    }
    if (first.code !== Code.ring) this.pool.lastName = first.isOnLog ? first.key : first.map;
    if (this.queue.length === 0) this.queue = operations.slice();
    else for (const operation of operations) this.queue.push(operation);
    if (remaining >= FULL_FRAME && this.calls.foreground === 1 && !this.pacer.isScheduled) this.flush();
    else this.pacer.noteQueued();
    return promise;
  }

  // Results

  onAbort(call: Call, reason: unknown): void {
    for (const operation of call.operations) operation.isDone = true;
    for (const operation of call.operations) this.release(operation);
    this.calls.remove(call, "cancelled");
    call.reject(reason);
  }

  onTimeout(call: Call): void {
    const message = `The call timed out. ${call.reason?.message ?? this.pool.lastFailure}`.trim();
    const error = new UnavailableError(message, { code: call.reason?.code });
    for (const operation of call.operations) this.fail(operation, error);
  }

  private release(operation: Operation): void {
    this.sessions.release(operation);
    this.lanes.release(operation);
    if (this.lanes.ready.length > 0) this.pacer.schedule();
  }

  private finish(operation: Operation, value: unknown, error?: Error): void {
    const call = operation.call!;
    const results = call.results;
    operation.isDone = true;
    this.release(operation);
    if (results !== undefined) {
      if (error) (results.errors ??= new Map()).set(operation.index, error);
      else results.values[operation.index] = value;
    }
    if (--call.remaining > 0) return;
    this.calls.remove(call, outcomeOf(error ?? results?.errors?.values().next().value));
    if (results === undefined && error) this.calls.reject(call, error);
    else call.resolve(results ?? value);
  }

  /** Fails an operation for a reason that says nothing about its earlier attempts. */
  private fail(operation: Operation, error: KVError): void {
    if (operation.isDone) return;
    const isUnknown = operation.mayBeApplied || (operation.isInFlight && operation.isWrite);
    const message = `The write may have been applied. ${error.message}`;
    this.finish(operation, undefined, isUnknown ? new UnknownOutcomeError(message, { cause: error }) : error);
  }

  onReply(connection: Connection, operation: Operation, reply: Reply): void {
    const { status } = reply;
    const call = operation.call!;
    if (status < 300 && reply.offset !== 0 && operation.isOnKey) {
      const { map } = operation;
      if (reply.partition !== operation.partition) this.learnMode(map, operation.key, reply.partition);
      if (operation.isWrite && !this.lanes.placement.isCache(map)) this.written.note(reply, connection.node);
    }
    // A missing worker or an unmet write concern is the same on every node.
    const isStuck = (status === 503 || status === 504) && reply.cause === 0 && operation.code !== Code.send;
    if (isStuck && !operation.conditions?.concern) this.pool.noteStuck(connection);
    if (operation.isDone) return call.options.onLateReply?.(reply);
    if (status >= 400 && status !== 404) return this.onFailure(connection, operation, reply);
    if (reply.isCutOff && !operation.isWrite && this.hasAlternative(connection, operation)) {
      return this.retryLater(operation);
    }
    operation.slab?.release();
    let value: unknown;
    try {
      value = call.decode(reply, operation);
    } catch (error) {
      const isApplied = error instanceof DecodeError && operation.isWrite;
      return this.finish(operation, undefined, isApplied ? error.afterWrite(reply.copy()) : (error as Error));
    }
    this.finish(operation, value);
  }

  /** Whether a read may get a newer value elsewhere. If all nodes are cut off, an old value is better than none. */
  private hasAlternative(connection: Connection, { attempts, traffic }: Operation): boolean {
    if (attempts >= CUT_OFF_ATTEMPTS || traffic !== Traffic.ordinary) return false;
    return connection !== this.pool.home || performance.now() < connection.health.cutOffSince + CUT_OFF_SEARCH;
  }

  private learnMode(map: string, key: string, partition: number): void {
    if (!this.lanes.placement.learn(map, key, partition)) return;
    this.lanes.drain(map, [...this.calls.pending].flatMap(({ operations }) => operations));
  }

  private onFailure(connection: Connection, operation: Operation, reply: Reply): void {
    const { status } = reply;
    const message = reply.text();
    if (status >= HANDLER_OFFSET) return this.finish(operation, undefined, refusal(status - HANDLER_OFFSET, message));
    // The result of a retry may come from an older owner, through a node that has codes.
    const mayLackCode = connection.version < CODE_VERSION || operation.mayBeApplied;
    const code = causeOf(reply.cause, mayLackCode ? message : "");
    if (code === "upgrade-required" && operation.code === Code.put && operation.conditions?.range !== undefined) {
      // A lock does not retry until all nodes are upgraded, since it can poll instead.
      this.fail(operation, refusal(400, message, code));
    } else if (status === 429 || status === 503 || status === 504) {
      if (status === 504 && operation.isWrite) operation.mayBeApplied = true;
      operation.call!.reason = { message, code };
      // A new key has a higher floor, which frees memory.
      if (code === "results-full" && !operation.mayBeApplied) this.sessions.release(operation);
      this.retryLater(operation);
    } else if (status === 400 && operation.minimum !== undefined) {
      // The map has a mode that puts the key into another partition. The owner has all writes.
      this.retry(operation.with({ read: LINEARIZABLE }));
    } else if (status === 413 && operation.protection === Protection.sessionKey && operation.returnsValues) {
      // Nodes keep no large results for retries, and have applied nothing.
      this.sessions.release(operation);
      [operation.protection, operation.mayBeApplied] = [operation.protectionFor(false), false];
      this.retry(operation);
    } else if (status >= 500 || status === 401 || status === 403) {
      // Nodes do not keep server errors for retries, and check the token before they look for an earlier result.
      this.fail(operation, refusal(status, message, code));
    } else {
      this.finish(operation, undefined, refusal(status, message, code));
    }
  }

  /** Fails the operation if a retry could apply it twice. */
  private isRetriable(operation: Operation): boolean {
    if (operation.protection !== Protection.none || !operation.mayBeApplied) return true;
    const reason = operation.call!.reason?.message ?? "The connection was lost.";
    this.fail(operation, new UnavailableError(`${reason} It has no idempotency key, and is not retried.`));
    return false;
  }

  private retryLater(operation: Operation): void {
    if (this.isRetriable(operation)) setTimeout(() => this.retry(operation), backOff(operation.attempts++)).unref();
  }

  private retry(operation: Operation): void {
    if (operation.isDone) return;
    this.retryCount++;
    this.retries.push(operation);
    this.pacer.schedule();
  }

  // Sending

  get inFlight(): number {
    let count = 0;
    for (const { backlog } of this.pool.connections) count += backlog.inFlight[Traffic.ordinary];
    return count;
  }

  get queued(): number {
    return this.queue.length;
  }

  flush(): void {
    const { pool, lanes } = this;
    this.calls.endTurn();
    if (pool.home === undefined) pool.demand();
    if (pool.home === undefined) return;
    for (const connection of pool.connections) {
      if (connection.backlog.size === 0) continue;
      for (let next; (next = connection.backlog.take()); ) if (!next.isDone) this.transmit(connection, next);
    }
    if (this.retries.length > 0) for (const operation of this.retries.splice(0)) this.send(operation);
    if (lanes.ready.length > 0) for (const operation of lanes.ready.splice(0)) this.send(operation);
    const { queue } = this;
    this.queue = [];
    for (const operation of queue) if (!operation.isDone && lanes.admit(operation)) this.send(operation);
    for (const connection of pool.connections) connection.flush();
  }

  private send(operation: Operation): void {
    if (operation.isDone) return;
    const connection = this.lanes.route(operation);
    const error = connection.check(operation);
    if (error) this.fail(operation, error);
    else if (!connection.backlog.hold(operation)) this.transmit(connection, operation);
  }

  /** Fills in what depends on the node or the time, and adds the operation to the connection's frame. */
  private transmit(connection: Connection, operation: Operation): void {
    const { code, conditions, protection } = operation;
    if (code === Code.get || code === Code.getAt) {
      const isExempt = conditions?.read === LINEARIZABLE || this.lanes.placement.isCache(operation.map);
      operation.minimum = isExempt ? undefined : this.written.minimum(operation.partition, connection.node, this.nodes);
    } else if (code === Code.send) {
      // A retry only gets the remaining time, so that no worker's result is applied after the timeout.
      const remaining = Math.floor(deadlineOf(operation.call!) - SEND_GRACE - performance.now());
      if (remaining < 1) return this.onTimeout(operation.call!);
      operation.with({ wait: Math.min(remaining, 86_400_000) });
    } else if (conditions?.waitsUntil !== undefined) {
      conditions.range = encodeRange(Math.max(1, Math.ceil(conditions.waitsUntil - performance.now())), 0);
    } else if (code === Code.ring) {
      operation.with({ range: encodeRange(this.nodes.version, 0) });
    }
    const needsKey = protection === Protection.sessionKey || protection === Protection.ordinaryKey;
    // Nodes before 0.5.0 would keep a copy of the value for each read with `touch`.
    const isExempt = code === Code.touch && connection.version < CODE_VERSION && operation.returnsValues;
    if (needsKey && operation.sequence === 0 && !isExempt) this.sessions.assign(operation);
    connection.add(operation);
  }

  onCapacity(connection: Connection): void {
    if (connection.backlog.size > 0 || this.pacer.isDelaying) this.pacer.schedule();
  }

  onHome(): void {
    this.pacer.schedule();
  }

  onLost(unanswered: Operation[]): void {
    const retries = unanswered.filter((operation) => !operation.isDone && this.isRetriable(operation));
    this.retryCount += retries.filter(({ attempts, traffic }) => attempts > 0 && traffic !== Traffic.ring).length;
    this.retries = retries.concat(this.retries);
    this.pacer.schedule();
  }

  onFatal(error: KVError): void {
    const waiting = [...this.retries.splice(0), ...this.lanes.ready.splice(0), ...this.queue.splice(0)];
    for (const operation of waiting) this.fail(operation, error);
  }

  onNewCluster(): void {
    this.written = new Written();
  }

  onTick(): void {
    this.pool.tick();
  }

  onExpired(): void {
    const isPending = ({ isDone }: Operation): boolean => !isDone;
    this.queue = this.queue.filter(isPending);
    this.retries = this.retries.filter(isPending);
    this.lanes.ready = this.lanes.ready.filter(isPending);
  }
}
