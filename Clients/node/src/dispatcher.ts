import { performance } from "node:perf_hooks";
import { Connection, ConnectionListener, ConnectionSettings, TICK, Welcome } from "./connection";
import { describe, KVError, refusal, RefusedError, UnavailableError, UnknownOutcomeError } from "./errors";
import type { Nodes } from "./nodes";
import { Code, encodeRange, LINEARIZABLE, Operation, Traffic } from "./operation";
import type { CallOptions } from "./options";
import type { Reply } from "./reply";
import { clearTimeout, setImmediate, setTimeout } from "./timers";
import { WriteWindow } from "./window";
import { Written } from "./written";

/** Calls without a result. Further calls fail at once. */
const MAX_CALLS = 1_000_000;
/** Operations in flight, by `Traffic`. With 8192 in all, a node would stop reading from the connection. */
const MAX_IN_FLIGHT = [2048, 4000, 2048];
/** A lone call with this many operations is sent at once. Waiting for others would cost more than sharing saves. */
const FULL_FRAME = 32;
/** Milliseconds for which a long poll waits at the node. */
export const POLL = 5000;
/** Milliseconds that a node gets after the timeout of `send` to report that the request was not applied. */
const SEND_GRACE = 500;
/** The minimum interval between voluntary moves to another node, in milliseconds. */
const MOVE_INTERVAL = 1000;
/** Is added to a worker's status that would otherwise be taken for a node's. */
const HANDLER_OFFSET = 1000;

/** Turns a reply into a result. It gets successes, 304 and 404. */
export type Decoder<T> = (reply: Reply, operation: Operation) => T;

export interface DispatchOptions extends CallOptions {
  /** The call does not keep the process alive. */
  isBackground?: boolean;
  /** Gets a reply that arrives after the call was aborted. */
  onLateReply?: (reply: Reply) => void;
}

export interface Results<T> {
  values: T[];
  /** By index; undefined if all operations succeeded. */
  errors: Map<number, Error> | undefined;
}

/** The operations of one call, and its caller. */
export interface Call {
  readonly operations: Operation[];
  readonly decode: Decoder<unknown>;
  readonly resolve: (value: any) => void;
  readonly reject: (error: unknown) => void;
  readonly options: DispatchOptions;
  /** The signal at the start of the call, since the caller may change its options. */
  readonly signal: AbortSignal | undefined;
  readonly deadline: number;
  /** Undefined for a call with a single result. */
  readonly results: Results<unknown> | undefined;
  remaining: number;
  /** Why the last attempt failed. */
  reason: string;
}

/** Exponential back-off up to a second, with jitter. */
export function backOff(failures: number): number {
  return Math.min(1000, 20 * 2 ** failures) * (0.5 + Math.random() / 2);
}

export function checkTimeout(timeout: number): number {
  if (typeof timeout === "number" && timeout > 0) return timeout;
  throw new RangeError(`timeout must be a positive number of milliseconds, but is ${String(timeout)}.`);
}

const NO_OPTIONS: DispatchOptions = {};
const hasAny = ({ size }: Set<Operation>): boolean => size > 0;
/** A lock does not retry until all nodes are upgraded, since it can poll instead. */
const cannotWait = ({ code, conditions }: Operation, reply: Reply): boolean =>
  code === Code.put && conditions?.waitsUntil !== undefined && reply.text().includes("requires version");

/** Coalesces operations into frames, and handles retries, failover, deadlines and cancellation. */
export class Dispatcher implements ConnectionListener {
  written = new Written();
  isClosed = false;

  /** Gets new operations. The others only finish theirs. */
  private current: Connection | undefined;
  private readonly connections = new Set<Connection>();
  private reconnection: NodeJS.Timeout | undefined;
  private connectFailures = 0;
  private lastFailure = "";
  private lastMove = -Infinity;

  private readonly calls = new Set<Call>();
  private foregroundCalls = 0;
  /** One listener per signal, however many calls share it. */
  private readonly signals = new Map<AbortSignal, { calls: Set<Call>; listener: () => void }>();
  private queue: Operation[] = [];
  private queueStart = 0;
  /** Operations beyond the limit of their `Traffic`, which must not block the queue. */
  private readonly deferred = [new Set<Operation>(), new Set<Operation>(), new Set<Operation>()];
  private readonly window = new WriteWindow((operation) => this.written.partitionOf(operation));
  private isFlushScheduled = false;

  /** The only handle that keeps the process alive, and only while calls are pending. */
  private timer: NodeJS.Timeout | undefined;
  private timerDue = Infinity;
  private nextTick = 0;
  private firstDeadline = Infinity;
  private closing: Promise<void> | undefined;
  private onIdle: (() => void) | undefined;

  constructor(
    readonly nodes: Nodes,
    private readonly settings: ConnectionSettings,
    readonly timeout: number,
    private readonly emit: (event: string, ...details: string[]) => void,
  ) {}

  get isConnected(): boolean {
    return this.current?.isOpen === true;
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
    return new Promise((resolve, reject) => this.submit([make()], decode, resolve, reject, options, undefined));
  }

  /** Executes operations independently of each other. */
  callAll<T>(operations: Operation[], decode: Decoder<T>, options?: DispatchOptions): Promise<Results<T>> {
    const results = { values: new Array<T>(operations.length), errors: undefined };
    if (operations.length === 0) return Promise.resolve(results);
    return new Promise((resolve, reject) => this.submit(operations, decode, resolve, reject, options, results));
  }

  /** Ends long polls, waits for the other calls, and disconnects. */
  close(): Promise<void> {
    this.isClosed = true;
    return (this.closing ??= new Promise<void>((resolve) => {
      this.onIdle = resolve;
      for (const call of this.calls) {
        const [first] = call.operations;
        // What a waiting write may have been granted expires by itself.
        if (first.traffic === Traffic.poll) this.abort(call, new UnavailableError("The client was closed."));
      }
      if (this.calls.size === 0) resolve();
    }).then(() => {
      clearTimeout(this.timer);
      clearTimeout(this.reconnection);
      for (const connection of this.connections) connection.close("The client was closed.");
    }));
  }

  private submit(
    operations: Operation[],
    decode: Decoder<unknown>,
    resolve: Call["resolve"],
    reject: Call["reject"],
    given: DispatchOptions | undefined,
    results: Call["results"],
  ): void {
    const options = given ?? NO_OPTIONS;
    if (typeof options !== "object") throw new TypeError(`The options must be an object, not a ${typeof options}.`);
    const timeout = options.timeout === undefined ? this.timeout : checkTimeout(options.timeout);
    const { signal } = options;
    if (signal?.aborted) throw signal.reason;
    if (this.isClosed) throw new UnavailableError("The client was closed.");
    if (this.calls.size >= MAX_CALLS) throw new UnavailableError(`Not applied: ${MAX_CALLS} calls are pending.`);
    const now = performance.now();
    const deadline = now + timeout + (operations[0].code === Code.send ? SEND_GRACE : 0);
    const remaining = operations.length;
    const call: Call = {
      operations, decode, resolve, reject, options, signal, deadline, results, remaining, reason: "",
    };
    if (signal) this.listen(signal, call);
    this.calls.add(call);
    for (let index = 0; index < remaining; index++) {
      const operation = operations[index];
      operation.call = call;
      operation.index = index;
      operation.assignIdempotencyKey();
    }
    if (this.queue.length === 0) this.queue = operations.slice();
    else for (const operation of operations) this.queue.push(operation);
    if (!options.isBackground && this.foregroundCalls++ === 0) this.timer?.ref();
    if (deadline < this.firstDeadline) this.firstDeadline = deadline;
    if (this.timer === undefined || deadline < this.timerDue) this.startTimer(now);
    if (remaining >= FULL_FRAME && this.foregroundCalls === 1 && !this.isFlushScheduled) this.flush();
    else this.scheduleFlush();
  }

  private listen(signal: AbortSignal, call: Call): void {
    let entry = this.signals.get(signal);
    if (entry === undefined) {
      if (typeof signal.addEventListener !== "function") throw new TypeError("signal must be an AbortSignal.");
      const calls = new Set<Call>();
      const listener = (): void => calls.forEach((aborted) => this.abort(aborted, signal.reason));
      signal.addEventListener("abort", listener);
      this.signals.set(signal, (entry = { calls, listener }));
    }
    entry.calls.add(call);
  }

  // Results

  private abort(call: Call, reason: unknown): void {
    for (const operation of call.operations) operation.isDone = true;
    for (const operation of call.operations) this.release(operation);
    this.remove(call);
    call.reject(reason);
  }

  private release(operation: Operation): void {
    const deferred = this.deferred[operation.traffic];
    if (deferred.size > 0) deferred.delete(operation);
    this.window.release(operation);
    if (this.window.ready.length > 0) this.scheduleFlush();
  }

  private remove(call: Call): void {
    const { signal, options } = call;
    this.calls.delete(call);
    if (!options.isBackground && --this.foregroundCalls === 0) this.timer?.unref();
    if (signal) {
      const { calls, listener } = this.signals.get(signal)!;
      calls.delete(call);
      if (calls.size === 0) {
        signal.removeEventListener("abort", listener);
        this.signals.delete(signal);
      }
    }
    if (this.calls.size === 0) this.onIdle?.();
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
    this.remove(call);
    if (results === undefined && error) call.reject(error);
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
    this.connectFailures = 0;
    if (status === 503 && cannotWait(operation, reply)) return this.fail(operation, refusal(400, reply.text()));
    // A missing worker or an unmet write concern is the same on every node.
    const isStuck = (status === 503 || status === 504) && operation.code !== Code.send;
    if (reply.isCutOff || (isStuck && !operation.conditions?.concern)) this.leave(connection);
    if (status < 300 && operation.isWrite && reply.offset !== 0 && operation.isOnKey) {
      // A few keys of a call are enough to show the mode.
      if (operation.index < 4 && this.written.learnMode(operation.map, operation.key, reply.partition)) {
        this.requeue(this.window.takeUnknown());
      }
      this.written.note(operation.map, reply, connection.node);
    }
    if (operation.isDone) return call.options.onLateReply?.(reply);
    if (status >= 400 && status !== 404) return this.onFailure(operation, reply);
    let value: unknown;
    try {
      value = call.decode(reply, operation);
    } catch (error) {
      return this.finish(operation, undefined, error as Error);
    }
    this.finish(operation, value);
  }

  private onFailure(operation: Operation, reply: Reply): void {
    const { status } = reply;
    if (status >= HANDLER_OFFSET) {
      this.finish(operation, undefined, refusal(status - HANDLER_OFFSET, reply.text()));
    } else if (status === 429 || status === 503 || status === 504) {
      if (status === 504 && operation.isWrite) operation.mayBeApplied = true;
      operation.call!.reason = reply.text();
      setTimeout(() => this.enqueue(operation), backOff(operation.attempts++)).unref();
    } else if (status === 400 && operation.minimum !== undefined) {
      // The map has a mode that puts the key into another partition. The owner has all writes.
      this.enqueue(operation.with({ read: LINEARIZABLE }));
    } else if (status >= 500 || status === 401 || status === 403) {
      // Nodes do not keep server errors for retries, and check the token before they look for an earlier result.
      this.fail(operation, refusal(status, reply.text()));
    } else {
      this.finish(operation, undefined, refusal(status, reply.text()));
    }
  }

  // Sending

  private enqueue(operation: Operation): void {
    this.queue.push(operation);
    this.scheduleFlush();
  }

  /** Puts operations before all others. */
  private requeue(operations: Operation[]): void {
    if (operations.length === 0) return;
    this.queue = operations.concat(this.queue.slice(this.queueStart));
    this.queueStart = 0;
  }

  /** All calls of one turn of the event loop share a frame. */
  private scheduleFlush(): void {
    if (this.isFlushScheduled) return;
    this.isFlushScheduled = true;
    setImmediate(this.flush);
  }

  private readonly flush = (): void => {
    this.isFlushScheduled = false;
    const connection = this.current;
    if (connection === undefined) return this.connect();
    if (!connection.isOpen) return;
    for (const deferred of this.deferred) {
      if (deferred.size === 0) continue;
      for (const operation of deferred) {
        if (connection.inFlight[operation.traffic] >= MAX_IN_FLIGHT[operation.traffic]) break;
        deferred.delete(operation);
        this.send(connection, operation);
      }
    }
    if (this.window.ready.length > 0) {
      for (const operation of this.window.ready.splice(0)) if (!operation.isDone) this.send(connection, operation);
    }
    const queue = this.queue;
    while (this.queueStart < queue.length && !connection.isCongested) {
      if (connection.inFlight[Traffic.ordinary] >= MAX_IN_FLIGHT[Traffic.ordinary]) break;
      const operation = queue[this.queueStart++];
      if (operation.isDone) continue;
      const error = connection.check(operation);
      if (error) this.fail(operation, error);
      else if (this.window.admit(operation)) this.send(connection, operation);
    }
    connection.flush();
    if (2 * this.queueStart >= queue.length) this.compactQueue();
  };

  private compactQueue(): void {
    this.queue = this.queue.slice(this.queueStart);
    this.queueStart = 0;
  }

  private send(connection: Connection, operation: Operation): void {
    const { code, conditions, traffic } = operation;
    if (connection.inFlight[traffic] >= MAX_IN_FLIGHT[traffic]) return void this.deferred[traffic].add(operation);
    if (code === Code.get || code === Code.getAt) {
      const { map, key } = operation;
      const isLinearizable = conditions?.read === LINEARIZABLE;
      operation.minimum = isLinearizable ? undefined : this.written.minimum(map, key, connection.node, this.nodes);
    } else if (code === Code.send) {
      // A retry only gets the remaining time, so that no worker's result is applied after the timeout.
      const remaining = Math.floor(operation.call!.deadline - SEND_GRACE - performance.now());
      if (remaining < 1) return this.timeOut(operation.call!);
      operation.with({ wait: Math.min(remaining, 86_400_000) });
    } else if (conditions?.waitsUntil !== undefined) {
      conditions.range = encodeRange(Math.max(1, Math.ceil(conditions.waitsUntil - performance.now())), 0);
    }
    connection.add(operation);
  }

  onCapacity(connection: Connection): void {
    if (connection !== this.current) {
      if (connection.isIdle) connection.close("The client moved to another node.");
    } else if (this.queueStart < this.queue.length || this.window.ready.length > 0 || this.deferred.some(hasAny)) {
      this.scheduleFlush();
    }
  }

  // Connections

  private connect(): void {
    if (this.current || this.reconnection || this.calls.size === 0) return;
    const address = this.nodes.next();
    try {
      this.current = new Connection(address, this.settings, this);
      this.connections.add(this.current);
    } catch (cause) {
      this.failQueued(new UnavailableError(`Cannot connect to ${address.name}: ${describe(cause)}`, { cause }));
    }
  }

  onWelcome(connection: Connection, welcome: Welcome): void {
    const previous = this.nodes.cluster;
    const objection = this.nodes.admit(connection.address, welcome);
    if (objection) return connection.close(objection);
    connection.isOpen = true;
    this.lastFailure = "";
    if (previous !== "" && previous !== welcome.cluster) {
      this.written = new Written();
      this.emit("clusterChange", previous, welcome.cluster);
    }
    this.emit("connect", connection.address.name);
  }

  /** Sends further operations to another node, since this one may be cut off from its cluster. */
  private leave(connection: Connection): void {
    if (connection !== this.current || performance.now() < this.lastMove + MOVE_INTERVAL) return;
    this.lastMove = performance.now();
    this.nodes.shunned = connection.node;
    this.current = undefined;
    this.scheduleFlush();
  }

  onClose(connection: Connection, reason: string, unanswered: Operation[], fatal?: KVError): void {
    this.connections.delete(connection);
    this.requeue(unanswered.concat(...this.deferred.map((set) => [...set]), this.window.ready.splice(0)));
    for (const deferred of this.deferred) deferred.clear();
    if (connection.isOpen) this.emit("disconnect", connection.address.name, reason);
    if (connection !== this.current) return this.scheduleFlush();
    this.current = undefined;
    this.lastFailure = `${connection.address.name}: ${reason}`;
    this.nodes.noteFailure(connection.address);
    // Once the configuration has worked, a foreign response or a TLS error may be a load balancer's passing fault.
    const isFinal = fatal instanceof RefusedError || this.nodes.cluster === "";
    if (fatal && isFinal && this.nodes.haveAllFailed) this.failQueued(fatal);
    // The delay grows with each round through all addresses.
    const delay = backOff(Math.floor(this.connectFailures++ / this.nodes.count));
    this.reconnection = setTimeout(() => {
      this.reconnection = undefined;
      this.connect();
    }, delay).unref();
  }

  private failQueued(error: KVError): void {
    for (const operation of this.queue.splice(this.queueStart)) this.fail(operation, error);
  }

  // Time

  private startTimer(now: number): void {
    clearTimeout(this.timer);
    this.timerDue = Math.min(this.firstDeadline, Math.max(this.nextTick, now + 1));
    // Replies that arrived while the event loop was blocked are read before the immediate runs.
    this.timer = setTimeout(() => setImmediate(this.onTimer), Math.max(1, Math.ceil(this.timerDue - now)));
    if (this.foregroundCalls === 0) this.timer.unref();
  }

  private readonly onTimer = (): void => {
    const now = performance.now();
    if (now >= this.nextTick) {
      this.nextTick = now + TICK;
      // An idle client sends no pings.
      for (const connection of this.connections) if (this.foregroundCalls > 0 || !connection.isOpen) connection.tick();
    }
    if (now >= this.firstDeadline) this.expire(now);
    if (this.calls.size > 0) return this.startTimer(now);
    clearTimeout(this.timer);
    this.timer = undefined;
  };

  private expire(now: number): void {
    let first = Infinity;
    for (const call of this.calls) {
      if (call.deadline <= now) this.timeOut(call);
      else first = Math.min(first, call.deadline);
    }
    // Scanning many calls is expensive, so their deadlines are handled in groups.
    this.firstDeadline = Math.max(first, now + this.calls.size / 1000);
    this.queue = this.queue.slice(this.queueStart).filter((operation) => !operation.isDone);
    this.queueStart = 0;
  }

  private timeOut(call: Call): void {
    const error = new UnavailableError(`The call timed out. ${call.reason || this.lastFailure}`.trim());
    for (const operation of call.operations) this.fail(operation, error);
  }
}
