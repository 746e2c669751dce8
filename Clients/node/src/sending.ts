// Requests for workers.

import { performance } from "node:perf_hooks";
import type { DispatchOptions } from "./calls";
import { Codec, decode, json, text } from "./codecs";
import type { Dispatcher } from "./dispatcher";
import { Fifo } from "./fifo";
import type { KVMap } from "./map";
import { checkOptions, checkText, Code, encodeRange, Operation, WRITE_OPTIONS } from "./operation";
import type { WriteOptions } from "./options";
import { found } from "./polling";
import type { Reply } from "./reply";
import { bytesOf, EMPTY } from "./writer";

export interface SendOptions extends WriteOptions {
  /**
   * With `"ack"`, the call returns as soon as the key's owner has the request, which is lost if that node fails. With
   * `"none"` it returns at once, unless 4,096 such requests are pending, and reports no failure.
   */
  answer?: "reply" | "ack" | "none";
  /** The default is 30,000 ms. */
  timeout?: number;
  /** The codec of the request and the reply. The default is JSON. */
  codec?: Codec<any>;
}

/** @internal Nodes queue requests by type. Handlers for all types serve this one, whose first line is the real type. */
export const ANY_TYPE = "kvd.any";
const SEND_OPTIONS = [...WRITE_OPTIONS, "answer", "codec"];
const MAX_UNANSWERED = 4096;
/** Milliseconds for which a type goes straight to the handlers for all types, and how many types are remembered. */
const FALLBACK_TIME = 1000;
const MAX_FALLBACKS = 1024;

/** What a client remembers about its requests. */
class Sender {
  /** By map and type, until when it counts as having no handler of its own. */
  readonly fallbacks = new Map<string, number>();
  private unanswered = 0;
  private readonly waiting = new Fifo<() => void>();

  /** Resolves at once, or else when an earlier request is finished. */
  track(request: Promise<unknown>): Promise<void> | undefined {
    const finish = (): void => {
      this.unanswered--;
      if (this.waiting.size > 0) this.waiting.shift()();
    };
    request.then(finish, finish);
    return ++this.unanswered > MAX_UNANSWERED ? new Promise((resolve) => this.waiting.push(resolve)) : undefined;
  }
}

const senders = new WeakMap<Dispatcher, Sender>();

/** @internal */
export function decodeMessage<T>(codec: Codec<T>, key: string, data: Buffer): T {
  return data.length === 0 && codec === json ? (undefined as T) : decode(codec, key, data);
}

function withBody(operation: Operation, codec: Codec<unknown>, body: unknown): Operation {
  if (body === undefined) return operation.withBytes(EMPTY);
  // Labelled as JSON, the string "1" would reach a worker that uses HTTP in the same form as the text 1.
  const isString = codec === json && typeof body === "string";
  return isString ? operation.withValue(text, json.encode(body) as string) : operation.withValue(codec, body);
}

/** Addresses the request alternately to the handlers for its type, and to those for all types. */
function alternate(operation: Operation, type: string, { fallbacks }: Sender): DispatchOptions["onNotApplied"] {
  const { value, contentType } = operation;
  const name = `${operation.map}/${type}`;
  const toggle = (): void => {
    if (operation.conditions!.pointer === ANY_TYPE) {
      Object.assign(operation.withPointer(type), { value, contentType });
    } else {
      const body = Buffer.concat([Buffer.from(`${type}\n`), bytesOf(operation)]);
      operation.withPointer(ANY_TYPE).withBytes(body).contentType = EMPTY;
    }
  };
  if (fallbacks.size > 0 && (fallbacks.get(name) ?? 0) > performance.now()) toggle();
  let refusals = 0;
  return () => {
    toggle();
    if (fallbacks.size >= MAX_FALLBACKS) fallbacks.clear();
    if (operation.conditions!.pointer === ANY_TYPE) fallbacks.set(name, performance.now() + FALLBACK_TIME);
    else fallbacks.delete(name);
    return ++refusals % 2 === 1;
  };
}

/** @internal */
export async function send<T, Result>(
  { dispatcher, id }: KVMap<T>,
  key: string,
  type: string,
  body: unknown,
  options: SendOptions,
): Promise<Result> {
  checkOptions(options, SEND_OPTIONS);
  const { answer = "reply", codec = json, concern, signal, timeout = 30_000 } = options;
  if (!["reply", "ack", "none"].includes(answer)) throw new TypeError('answer must be "reply", "ack" or "none".');
  if (checkText(type, "type") === "") throw new TypeError("The type must not be empty.");
  const operation = withBody(new Operation(Code.send, id, key).withPointer(type).withOptions({ concern }), codec, body);
  if (answer !== "reply") operation.with({ range: encodeRange(0, 1) });
  if (!senders.has(dispatcher)) senders.set(dispatcher, new Sender());
  const sender = senders.get(dispatcher)!;
  const onNotApplied = type === ANY_TYPE ? undefined : alternate(operation, type, sender);
  const toResult = (reply: Reply): Result =>
    answer === "reply" ? decodeMessage(codec, key, found(reply).copy()) : (undefined as Result);
  const request = dispatcher.call(() => operation, toResult, { signal, timeout, onNotApplied });
  // A call that was not even submitted has failed already.
  if (answer !== "none" || operation.call === undefined) return await request;
  return (await sender.track(request)) as Result;
}
