import { Codec, json } from "./codecs";
import { Dispatcher, POLL } from "./dispatcher";
import { UnavailableError } from "./errors";
import {
  CALL_OPTIONS, checkInteger, checkOptions, Code, COMMITTED, encodeRange, Operation, WRITE_OPTIONS,
} from "./operation";
import type { CallOptions, IterationOptions, WriteOptions } from "./options";
import { body, decodeOrSkip, found, poll, SKIPPED } from "./polling";
import { Queue } from "./queue";
import { readRecords, readU64 } from "./reply";
import { interruptible } from "./signals";
import { EMPTY } from "./writer";

export interface Message<T> {
  position: number;
  value: T;
  /** Messages may be missing before this one: the log has dropped them, or it has restarted, and positions repeat. */
  followsGap: boolean;
}

export interface MessageOptions extends IterationOptions {
  /** The first position, or `"now"` for the messages after the loop has started. The default is the oldest message. */
  from?: number | "now";
  /** Starts this many messages before the end. It cannot be combined with `from`. */
  last?: number;
  /** With `false`, the loop ends after the messages that exist when it starts, and throws if no node is available. */
  follow?: boolean;
}

/** The oldest messages are dropped when any limit is reached. */
export interface Retention {
  messages?: number;
  bytes?: number;
  /** In milliseconds. */
  age?: number;
}

interface Messages {
  first: number;
  last: number;
  next: number;
  /** Changes when the log is deleted. */
  base: bigint;
  /** Changes when all nodes restart, even if their data directories keep the log. */
  cluster: string;
  messages: StoredMessage[];
}

interface StoredMessage {
  position: number;
  epoch: number;
  data: Buffer;
}

/** A sequence of messages that all readers see in the same order. */
export class KVLog<T, Input = never> {
  /** @internal */
  constructor(private readonly dispatcher: Dispatcher, readonly name: string, readonly codec: Codec<T>) {}

  /** Appends a message once, even if it has to be retried, and returns its position. */
  append(message: T | Input, options?: WriteOptions): Promise<number> {
    const make = (): Operation => {
      checkOptions(options, WRITE_OPTIONS);
      return this.operation(Code.appendMessage).withValue(this.codec, message as T).withOptions(options);
    };
    return this.dispatcher.call(make, (reply) => readU64(body(reply), 0), options);
  }

  /** Returns the queue of a consumer group. Call its `create` before the first `take`. */
  queue(group: string): Queue<T, Input> {
    return new Queue(this.dispatcher, this, group);
  }

  /** Yields the messages, and waits for more. It resumes after failures, and ends when the client is closed. */
  messages(options: MessageOptions = {}): AsyncGenerator<Message<T>, void> {
    return interruptible(options.signal, (signal) => this.follow({ ...options, signal }));
  }

  private async *follow(options: MessageOptions): AsyncGenerator<Message<T>, void> {
    checkOptions(options, ["from", "last", "follow", "onInvalid", "signal"], ["timeout"]);
    const { signal, follow = true } = options;
    let end = Infinity;
    let next = await this.startPosition(options);
    let previous: Messages | undefined;
    let last: StoredMessage | undefined;
    let followsGap = false;
    while (!this.dispatcher.isClosed) {
      // The first read does not wait: it fixes what "now" means, and which log the position refers to.
      const page = await this.read(next, 1000, previous && follow ? POLL : 0, options);
      if (!page) continue;
      const hasRestarted = previous ? await this.hasRestarted(previous, page, last, options) : false;
      if (hasRestarted === undefined) continue;
      if (hasRestarted) {
        [next, end, previous, last, followsGap] = [0, Infinity, undefined, undefined, true];
        continue;
      }
      if (!previous && page.messages.length === 0 && page.last >= page.first) {
        // A loop that starts at the end also needs a message by which to recognize the log.
        last = (await this.read(page.last, 1, 0, options))?.messages[0];
      }
      previous = page;
      if (!follow) end = Math.min(end, page.last);
      if (next !== 0 && next < page.first) followsGap = true;
      next = next === Infinity ? Math.min(page.next, page.last + 1) : page.next;
      for (last of page.messages) {
        signal?.throwIfAborted();
        if (last.position > end) return;
        const value = decodeOrSkip(this.codec, String(last.position), last.data, options);
        if (value === SKIPPED) continue;
        yield { position: last.position, value, followsGap };
        followsGap = false;
      }
      if (next > end) return;
    }
    if (!follow) throw new UnavailableError("The client was closed.");
  }

  /** Returns 0 for the oldest message, and Infinity for the next one that is appended. */
  private async startPosition(options: MessageOptions): Promise<number> {
    const { from, last } = options;
    if (last === undefined) {
      if (from === undefined) return 0;
      return from === "now" ? Infinity : checkInteger(from, "from", 0, Number.MAX_SAFE_INTEGER);
    }
    if (from !== undefined) throw new TypeError("from and last cannot be combined.");
    checkInteger(last, "last", 0, Number.MAX_SAFE_INTEGER);
    while (!this.dispatcher.isClosed) {
      const page = await this.read(Infinity, 1, 0, options);
      if (page) return Math.max(page.first, page.last + 1 - last);
    }
    return Infinity;
  }

  /** Returns undefined if no node was available. */
  private async hasRestarted(
    previous: Messages,
    page: Messages,
    last: StoredMessage | undefined,
    options: MessageOptions,
  ): Promise<boolean | undefined> {
    // An empty log may get its base only with the first message.
    if ((previous.last > 0 && page.base !== previous.base) || page.last < (last?.position ?? 0)) return true;
    const isNewCluster = page.cluster !== previous.cluster;
    if (!last) return isNewCluster;
    if (!isNewCluster && (page.messages[0] ?? last).epoch === last.epoch) return false;
    // Failovers, restarts and the loss of the log all raise the epoch, but only a loss replaces the last message.
    const check = await this.read(last.position, 1, 0, options);
    if (!check) return undefined;
    const [kept] = check.messages;
    return kept?.position === last.position ? kept.epoch !== last.epoch || !kept.data.equals(last.data) : isNewCluster;
  }

  /** Replaces the retention limits. By default a log keeps all messages. */
  async configure({ keep }: { keep: Retention }, options?: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    const settings = { keep: { ...keep, age: keep.age === undefined ? undefined : `${keep.age}ms` } };
    await this.dispatcher.call(() => this.operation(Code.configureLog).withValue(json, settings), found, options);
  }

  /** Deletes the log. It restarts at position 1. */
  async delete(options?: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    await this.dispatcher.call(() => this.operation(Code.configureLog).withBytes(EMPTY), () => undefined, options);
  }

  private operation(code: Code): Operation {
    return new Operation(code, "", this.name);
  }

  /** Returns undefined if no node was available, and the loop should try again. */
  private async read(
    from: number, count: number, wait: number, { signal, follow = true }: MessageOptions,
  ): Promise<Messages | undefined> {
    const range = encodeRange(from, count, 64 << 10);
    const operation = this.operation(Code.readMessages).with({ range, read: COMMITTED, wait });
    const page = await poll(this.dispatcher, operation, { signal });
    if (page instanceof Error && !follow) throw page;
    if (page instanceof Error) return undefined;
    const { data, cluster } = page;
    const base = data.readBigUInt64LE(24);
    const messages = readRecords(data, 40, readU64(data, 32)).map(({ key, epoch, value }) => ({
      position: Number(BigInt.asUintN(64, key.readBigUInt64LE() - base)),
      epoch,
      data: value ?? EMPTY,
    }));
    const [first, last, next] = [0, 8, 16].map((at) => readU64(data, at));
    return { first, last, next, base, cluster, messages };
  }
}
