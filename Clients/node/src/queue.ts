// Job queues: the consumer groups of a log.

import { performance } from "node:perf_hooks";
import { checkTimeout, Dispatcher, POLL } from "./dispatcher";
import { RefusedError } from "./errors";
import { nextSequence } from "./idempotency";
import { Delivery, Job, parsePage } from "./job";
import type { KVLog } from "./log";
import { checkInteger, checkName, checkOptions, Code, Operation, WRITE_OPTIONS } from "./operation";
import type { CallOptions, WriteOptions } from "./options";
import { endOfWait, found } from "./polling";
import { parseDuration, Reply } from "./reply";

export interface QueueSettings {
  /** Milliseconds for which a worker holds a job; 30,000 for a new queue. */
  timeout?: number;
  /** Deliveries after which a job becomes a dead letter; 5 for a new queue. */
  attempts?: number;
  /** Whether the log deletes the messages that all its groups have finished. The default is true. */
  trim?: boolean;
  /** The first position of a new queue. The default is that of the oldest message. */
  from?: number | "now";
}

export interface QueueStatus extends Required<Omit<QueueSettings, "from">> {
  /** Jobs that are neither finished nor dead. */
  backlog: number;
  /** Those of them that a worker holds or has given back. */
  taken: number;
  /** The age of the oldest job of the backlog, in milliseconds. */
  age: number;
  /** The number of dead letters. */
  dead: number;
}

export interface QueueOptions extends CallOptions {
  /** The default is `"majority"`. */
  concern?: "majority" | "synced";
}

export interface QueueLimitOptions extends QueueOptions {
  /** The maximum number of messages. By default `take` takes one, and `requeue` and `discard` have no limit. */
  limit?: number;
}

export interface TakeOptions extends QueueLimitOptions {
  /** Milliseconds to wait for the first job, or `Infinity`. The default is 0. `timeout` does not include this time. */
  wait?: number;
  /** Milliseconds for which the jobs are held. The default is the queue's timeout. */
  ttl?: number;
}

type Fields = Record<string, string | number | boolean | undefined>;

const MAX_TICKETS = 256;
const DURATIONS = ["timeout", "ttl", "delay"];

function encodeField([name, value]: [string, Fields[string]]): string {
  if (value === undefined) return "";
  if (DURATIONS.includes(name)) {
    return `${name}=${checkInteger(Math.ceil(value as number), name, name === "delay" ? 0 : 1, 2 ** 47)}ms\n`;
  }
  if (String(value).includes("\n")) throw new TypeError(`${name} must not contain a line break.`);
  return `${name}=${value}\n`;
}

function parseStatus(source: string): QueueStatus {
  const { timeout, attempts, trim, backlog, taken, age_ms: age, dead } = JSON.parse(source);
  return { timeout: parseDuration(timeout), attempts, trim, backlog, taken, age, dead };
}

/** A consumer group, which delivers each message of a log to one worker at a time. */
export class Queue<T, Input = never> {
  /** @internal */
  constructor(private readonly dispatcher: Dispatcher, readonly log: KVLog<T>, readonly group: string) {
    checkName(group);
  }

  /** Creates the queue, or changes its settings. It requires the role `admin`. */
  async create(settings: QueueSettings = {}, options?: QueueOptions): Promise<QueueStatus> {
    checkOptions(settings, ["timeout", "attempts", "trim", "from"]);
    return parseStatus(await this.call(Code.setGroup, { ...settings, trim: settings.trim ?? true }, options));
  }

  /** Appends a job to the log, and so to all its queues. Returns its position. */
  add(value: T | Input, options?: WriteOptions): Promise<number> {
    return this.log.append(value as T, options);
  }

  /** Takes jobs, oldest first. The result is empty if there was none within `wait`. */
  async take(options: TakeOptions = {}): Promise<Job<T>[]> {
    if (typeof options !== "object") throw new TypeError(`The options must be an object, not a ${typeof options}.`);
    checkOptions(options, ["limit", "wait", "ttl", ...WRITE_OPTIONS]);
    const { limit, wait = 0, ttl, concern, signal, timeout = this.dispatcher.timeout } = options;
    const deadline = endOfWait(wait);
    // With the same idempotency key, a retry gets the jobs of a reply that was lost.
    const sequence = nextSequence();
    const toJobs = (reply: Reply): Job<T>[] =>
      parsePage(found(reply).text()).messages.map((message) => new Job(this, message));
    const onLateReply = (reply: Reply): void => {
      if (reply.status === 200) this.update("retry", toJobs(reply), {}).catch(() => undefined);
    };
    for (;;) {
      const poll = Math.max(0, Math.min(POLL, deadline - performance.now()));
      const operation = this.operation(Code.takeMessages, { limit, ttl }, { concern }).withSequence(sequence);
      if (poll > 0) operation.with({ waitsUntil: performance.now() + poll });
      const dispatch = { signal, timeout: poll + checkTimeout(timeout), onLateReply };
      const jobs = await this.dispatcher.call(() => operation, toJobs, dispatch);
      if (jobs.length > 0 || performance.now() >= deadline) return jobs;
    }
  }

  /** Acknowledges jobs together, and returns those that are stale. After an error the call can be repeated. */
  async done(jobs: Iterable<Job<T>>, options?: QueueOptions): Promise<Job<T>[]> {
    const all = [...jobs];
    // A ticket does not name its log.
    if (all.some(({ queue }) => queue.log.name !== this.log.name || queue.group !== this.group)) {
      throw new TypeError("A job belongs to another queue.");
    }
    return this.update("done", all, {}, options);
  }

  /** Returns the queue's settings and figures. */
  async status(options?: CallOptions): Promise<QueueStatus> {
    return parseStatus(await this.call(Code.readGroups, {}, options));
  }

  /** Lists the jobs that have used up their attempts. `timeout` applies to each page. */
  async *deadLetters(options?: CallOptions): AsyncGenerator<Delivery<T>, void> {
    for (let from: number | null = 0; from !== null; ) {
      const { messages, next } = parsePage(await this.call(Code.readGroups, { state: "dead", from }, options));
      for (const message of messages) yield new Delivery(this, message);
      from = next;
    }
  }

  /** Gives all dead letters, or the oldest `limit`, their attempts again. Returns their number. */
  requeue(options: QueueLimitOptions = {}): Promise<number> {
    return this.removeDead("requeue", options);
  }

  /** Deletes all dead letters, or the oldest `limit`, and returns their number. `timeout` applies to each page. */
  async discard(options: QueueLimitOptions = {}): Promise<number> {
    const { limit = Number.MAX_SAFE_INTEGER } = options;
    let total = await this.removeDead("discard", options);
    for (let count = total; count > 0 && total < limit; total += count) {
      count = await this.removeDead("discard", { ...options, limit: limit - total });
    }
    return total;
  }

  /** Deletes the queue and its dead letters, but not the log. It requires the role `admin`. */
  delete(options?: QueueOptions): Promise<void> {
    const make = (): Operation => this.operation(Code.setGroup, { op: "delete" }, options);
    return this.dispatcher.call(make, () => undefined, options);
  }

  /** @internal Returns the stale jobs. */
  async update(action: string, jobs: Job<T>[], fields: Fields, options?: QueueOptions): Promise<Job<T>[]> {
    const result: Job<T>[] = [];
    for (let start = 0; start < jobs.length; start += MAX_TICKETS) {
      const chunk = jobs.slice(start, start + MAX_TICKETS);
      const tickets = chunk.map(({ message }) => message.ticket).join();
      try {
        const { stale } = JSON.parse(await this.call(Code.updateMessages, { ...fields, [action]: tickets }, options));
        result.push(...chunk.filter(({ position }) => stale.includes(position)));
      } catch (error) {
        if (!(error instanceof RefusedError && error.code === "stale-ticket")) throw error;
        result.push(...chunk);
      }
    }
    return result;
  }

  private async removeDead(op: string, options: QueueLimitOptions): Promise<number> {
    // Otherwise `discard(1)` would delete all dead letters.
    if (typeof options !== "object") throw new TypeError(`The options must be an object, not a ${typeof options}.`);
    const { limit, ...others } = options;
    return JSON.parse(await this.call(Code.updateMessages, { op, limit }, others, nextSequence())).count;
  }

  private call(code: Code, fields: Fields, options: QueueOptions | undefined, sequence = 0): Promise<string> {
    const make = (): Operation => this.operation(code, fields, options).withSequence(sequence);
    return this.dispatcher.call(make, (reply) => found(reply).text(), options);
  }

  private operation(code: Code, fields: Fields, options: QueueOptions | undefined): Operation {
    checkOptions(options, WRITE_OPTIONS);
    if (![undefined, "majority", "synced"].includes(options?.concern)) {
      throw new TypeError('The concern of a queue must be "majority" or "synced".');
    }
    const lines = Object.entries({ group: this.group, ...fields }).map(encodeField).join("");
    return new Operation(code, "", this.log.name).withBytes(Buffer.from(lines)).withOptions(options);
  }
}
