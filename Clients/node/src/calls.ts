import { performance } from "node:perf_hooks";
import { TICK } from "./connection";
import { ErrorCode, UnavailableError, withCallerStack } from "./errors";
import { Linked, List } from "./list";
import { CallEvent, nameOf, Outcome } from "./metrics";
import { Code, Operation, Traffic } from "./operation";
import type { CallOptions } from "./options";
import type { Reply } from "./reply";
import { clearTimeout, setImmediate, setTimeout } from "./timers";

/** Calls without a result. Further calls fail at once. */
const MAX_CALLS = 1_000_000;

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

/**
 * The calls that are made before the next flush, usually in one turn of the event loop. They share their readings of
 * the clock, which are slow. Their timeouts count from `end`, so that a long turn cannot use them up.
 */
export interface Turn {
  /** Until the turn has ended, this is the time of its first call. */
  end: number;
}

/** The operations of one call, and its caller. */
export interface Call extends Linked<Call> {
  readonly operations: Operation[];
  readonly decode: Decoder<unknown>;
  readonly resolve: (value: any) => void;
  readonly reject: (error: unknown) => void;
  readonly options: DispatchOptions;
  /** The signal at the start of the call, since the caller may change its options. */
  readonly signal: AbortSignal | undefined;
  /** Only measured for `onCall`. */
  readonly start: number;
  readonly turn: Turn;
  readonly timeout: number;
  /** Undefined for a call with a single result. */
  readonly results: Results<unknown> | undefined;
  remaining: number;
  /** Why the last attempt failed. */
  reason: { message: string; code: ErrorCode | undefined } | undefined;
}

export function deadlineOf({ turn, timeout }: Call): number {
  return turn.end + timeout;
}

export interface CallListener {
  onTick(): void;
  onTimeout(call: Call): void;
  /** Follows a series of `onTimeout`. */
  onExpired(): void;
  onAbort(call: Call, reason: unknown): void;
}

/** The pending calls, with their deadlines and signals. */
export class Calls {
  readonly pending = new List<Call>();
  foreground = 0;
  readonly outcomes: Record<Outcome, number> = { done: 0, refused: 0, unavailable: 0, unknown: 0, cancelled: 0 };
  onCall: ((event: CallEvent) => void) | undefined;
  onIdle: (() => void) | undefined;
  /** One listener per signal, however many calls share it. */
  private readonly signals = new Map<AbortSignal, { calls: Set<Call>; listener: () => void }>();
  /** The only handle that keeps the process alive, and only while calls are pending. */
  private timer: NodeJS.Timeout | undefined;
  private timerDue = Infinity;
  private nextTick = 0;
  private firstDeadline = Infinity;
  private turn: Turn | undefined = undefined;

  constructor(private readonly listener: CallListener) {}

  currentTurn(): Turn {
    return (this.turn ??= { end: performance.now() });
  }

  endTurn(): void {
    if (this.turn !== undefined) this.turn.end = performance.now();
    this.turn = undefined;
  }

  add(call: Call): void {
    const { signal } = call;
    const deadline = deadlineOf(call);
    if (this.pending.size >= MAX_CALLS) throw new UnavailableError(`Not applied: ${MAX_CALLS} calls are pending.`);
    if (signal) this.listen(signal, call);
    this.pending.add(call);
    if (!call.options.isBackground && this.foreground++ === 0) this.timer?.ref();
    if (deadline < this.firstDeadline) this.firstDeadline = deadline;
    if (this.timer === undefined || deadline < this.timerDue) this.startTimer(call.turn.end);
  }

  remove(call: Call, outcome: Outcome): void {
    const { signal, options } = call;
    this.pending.delete(call);
    if (!options.isBackground && --this.foreground === 0) this.timer?.unref();
    if (signal) {
      const { calls, listener } = this.signals.get(signal)!;
      calls.delete(call);
      if (calls.size === 0) {
        signal.removeEventListener("abort", listener);
        this.signals.delete(signal);
      }
    }
    const { code, traffic } = call.operations[0];
    if (traffic === Traffic.ordinary || traffic === Traffic.send || code === Code.put) {
      this.outcomes[outcome]++;
      this.onCall?.({ operation: nameOf(code), outcome, duration: performance.now() - call.start });
    }
    if (this.pending.size === 0) this.onIdle?.();
  }

  /** Rejects from a promise job that leads to the caller's promise, so that the engine finds who awaits it. */
  reject({ resolve, reject }: Call, error: Error): void {
    const rethrow = (): never => {
      throw withCallerStack(error);
    };
    Promise.resolve().then(rethrow).then(resolve, reject);
  }

  stop(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
  }

  private listen(signal: AbortSignal, call: Call): void {
    let entry = this.signals.get(signal);
    if (entry === undefined) {
      if (typeof signal.addEventListener !== "function") throw new TypeError("signal must be an AbortSignal.");
      const calls = new Set<Call>();
      const listener = (): void => calls.forEach((aborted) => this.listener.onAbort(aborted, signal.reason));
      signal.addEventListener("abort", listener);
      this.signals.set(signal, (entry = { calls, listener }));
    }
    entry.calls.add(call);
  }

  private startTimer(now: number): void {
    clearTimeout(this.timer);
    this.timerDue = Math.min(this.firstDeadline, Math.max(this.nextTick, now + 1));
    // Replies that arrived while the event loop was blocked are read before the immediate runs.
    this.timer = setTimeout(() => setImmediate(this.onTimer), Math.max(1, Math.ceil(this.timerDue - now)));
    if (this.foreground === 0) this.timer.unref();
  }

  private readonly onTimer = (): void => {
    this.endTurn();
    const now = performance.now();
    if (now >= this.nextTick) {
      this.nextTick = now + TICK;
      this.listener.onTick();
    }
    if (now >= this.firstDeadline) this.expire(now);
    if (this.pending.size > 0) this.startTimer(now);
    else this.stop();
  };

  private expire(now: number): void {
    let first = Infinity;
    for (const call of this.pending) {
      const deadline = deadlineOf(call);
      if (deadline <= now) this.listener.onTimeout(call);
      else first = Math.min(first, deadline);
    }
    // Scanning many calls is expensive, so their deadlines are handled in groups.
    this.firstDeadline = Math.max(first, now + this.pending.size / 1000);
    this.listener.onExpired();
  }
}
