// The messages that a queue delivers.

import { decode } from "./codecs";
import type { Queue, QueueOptions } from "./queue";

/** @internal */
export interface Delivered {
  position: number;
  attempt: number;
  ticket: string;
  data: Buffer;
}

/** A job or a dead letter. */
export class Delivery<T> {
  /** Its position in the log. */
  readonly position: number;
  /** How often it has been taken, starting at 1. */
  readonly attempt: number;
  private decoded: { value: T } | undefined;

  /** @internal */
  constructor(readonly queue: Queue<T>, /** @internal */ readonly message: Delivered) {
    this.position = message.position;
    this.attempt = message.attempt;
  }

  /** It is decoded on access, so a `DecodeError` does not affect other jobs. */
  get value(): T {
    return (this.decoded ??= { value: decode(this.queue.log.codec, String(this.position), this.message.data) }).value;
  }
}

/** A job returns to its queue unless `done` is called in time. It is stale once it is taken again or is dead. */
export class Job<T> extends Delivery<T> {
  /** Acknowledges the job. Returns false if it is stale. */
  async done(options?: QueueOptions): Promise<boolean> {
    return (await this.queue.update("done", [this], {}, options)).length === 0;
  }

  /** Gives the job back, to be taken again after `delay` milliseconds. Returns false if it is stale. */
  async retry(delay = 0, options?: QueueOptions): Promise<boolean> {
    return (await this.queue.update("retry", [this], { delay }, options)).length === 0;
  }

  /** Holds the job for `ttl` milliseconds from now on, or for the queue's timeout. Returns false if it is stale. */
  async touch(ttl?: number, options?: QueueOptions): Promise<boolean> {
    return (await this.queue.update("touch", [this], { ttl }, options)).length === 0;
  }
}

const VALUE = ',"value":';
const BASE64 = ',"base64":true}';

function parseMessage(source: string): Delivered {
  const start = source.indexOf(VALUE);
  const { position, attempt, ticket, type } = JSON.parse(`${source.slice(0, start)}}`);
  const isBase64 = source.endsWith(BASE64);
  const value = source.slice(start + VALUE.length, isBase64 ? -BASE64.length : -1);
  const isEmbedded = !isBase64 && (type === "application/json" || !value.startsWith('"'));
  const data = Buffer.from(isEmbedded ? value : JSON.parse(value), isBase64 ? "base64" : "utf8");
  return { position, attempt, ticket, data };
}

/** @internal Cuts the messages out of a page, so that stored JSON reaches the codec unchanged. */
export function parsePage(page: string): { messages: Delivered[]; next: number | null } {
  const messages: Delivered[] = [];
  let [depth, start, isInString] = [0, 0, false];
  for (let index = 0; index < page.length; index++) {
    const character = page[index];
    if (character === "\\") index++;
    else if (character === '"') isInString = !isInString;
    else if (isInString) continue;
    else if (character === "{" && ++depth === 2) start = index;
    else if (character === "}" && --depth === 1) messages.push(parseMessage(page.slice(start, index + 1)));
  }
  return { messages, next: JSON.parse(`{"messages":[${page.slice(page.lastIndexOf("]"))}`).next ?? null };
}
