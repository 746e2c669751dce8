import { Codec, decode, json, text } from "./codecs";
import { POLL } from "./dispatcher";
import { DecodeError, describe, RefusedError } from "./errors";
import type { KVMap } from "./map";
import { checkInteger, checkOptions, checkTTL, Code, encodeRange, Operation } from "./operation";
import { found, poll, sharedController } from "./polling";
import { readRecords, Reply } from "./reply";
import { decodeMessage } from "./sending";
import { onAbort } from "./signals";
import { bytesOf, EMPTY, headBound, Writer } from "./writer";

/** Its workers get the requests of types that have none, with the type as the first line of the body. */
const ANY_TYPE = "kvd.any";

/** A request for a key. Its changes apply only if the handler returns, and the key has not changed meanwhile. */
export interface Request<T, Body> {
  readonly key: string;
  /** The type that the sender has given. */
  readonly type: string;
  readonly body: Body;
  /** The key's value. Assign or modify it to change the key; undefined deletes the key. */
  value: T | undefined;
  /** Set it to give the value a time to live, in milliseconds. A changed value otherwise gets the map's default. */
  ttl?: number;
}

/** Returns the reply, of less than 4 KiB. It may be called again for the same request. */
export type Handler<T, Body> = (request: Request<T, Body>) => unknown;

export interface CheckedWrite<T> {
  readonly key: string;
  /** Undefined for a deletion. */
  readonly value: T | undefined;
  readonly previous: T | undefined;
}

export interface HandleOptions {
  /** How many requests are served at once, for different keys. The default is 8. */
  concurrency?: number;
  /** Stops the worker after the requests that it is serving. */
  signal?: AbortSignal;
  /** The codec of requests and replies. The default is JSON. */
  codec?: Codec<any>;
}

interface Job {
  ticket: Buffer;
  key: string;
  body: Buffer;
  value: Buffer | undefined;
  isDeletion: boolean;
}

/** The error statuses that nodes of every version accept from a worker. */
const STATUSES = [400, 401, 403, 404, 406, 409, 410, 412, 413, 415, 422, 428, 500, 501, 502];
/** The status that gives a job back, for another worker. */
const RETURNED = 0;

/** A value in a worker's result. Undefined is empty. */
function content<T>(codec: Codec<T>, value: T | undefined): Operation {
  const holder = new Operation(Code.put, "", "-");
  return value === undefined ? holder.withBytes(EMPTY) : holder.withValue(codec, value);
}

function encodeResult(status: number, reply: Operation, change?: Operation | "delete"): Buffer {
  const parts = (change instanceof Operation ? [reply, change] : [reply]).map((part) => [part, bytesOf(part)] as const);
  const size = parts.reduce((sum, [part, data]) => sum + headBound(part) + data.length, 8);
  const writer = new Writer(Buffer.alloc(size));
  writer.u64(status | ((change === undefined ? 0 : change === "delete" ? 2 : 1) << 16));
  for (const [part, data] of parts) {
    writer.record("", "", part, data);
    writer.bytes(data);
    writer.pad();
  }
  return writer.buffer.subarray(0, writer.end);
}

function encodeFailure(error: unknown): Buffer {
  const isRefusal = error instanceof RefusedError && error.status >= 400 && error.status < 600;
  const message = isRefusal ? error.message : `The handler failed: ${describe(error)}`;
  // The cut may split a surrogate pair, which the round trip through UTF-8 replaces.
  const reason = Buffer.from(message.slice(0, 1000)).toString();
  return encodeResult(isRefusal ? error.status : 500, content(text, reason));
}

function parseJob(page: Buffer): Job | undefined {
  const [request, current] = readRecords(page, 32, 2);
  if (!request) return undefined;
  const [ticket, isDeletion] = [page.subarray(0, 16), page.readUInt32LE(28) === 1];
  return { ticket, key: request.key.toString(), body: request.value ?? EMPTY, value: current?.value, isDeletion };
}

async function finish<T>(map: KVMap<T>, { ticket }: Job, result: Buffer): Promise<void> {
  const submit = (value: Buffer): Promise<unknown> =>
    map.dispatcher.call(() => new Operation(Code.finishJob, map.id, "/").withBytes(value).with({ ticket }), found);
  // No other worker would do better with a result that is too large or invalid. After any other failure, the node
  // dispatches the job again.
  const isFinal = (error: unknown): boolean => error instanceof RefusedError && [400, 413].includes(error.status);
  const replacement = (error: unknown): Buffer => {
    const status = result.readUInt16LE();
    if (status < 400 || STATUSES.includes(status)) return encodeFailure(error);
    // The node does not know the handler's status.
    const copy = Buffer.from(result);
    copy.writeUInt16LE(500);
    return copy;
  };
  await submit(result)
    .catch((error) => isFinal(error) && submit(replacement(error)))
    .catch(() => undefined);
}

async function serve<T>(
  map: KVMap<T>,
  type: string,
  options: HandleOptions,
  execute: (job: Job) => Promise<Buffer>,
): Promise<void> {
  checkOptions(options, ["concurrency", "signal", "codec"], ["timeout"]);
  const { concurrency = 8, signal } = options;
  checkInteger(concurrency, "concurrency", 1, 1024);
  const controller = sharedController();
  const stop = (): void => controller.abort();
  const onLateReply = (reply: Reply): void => {
    const job = reply.status === 200 && parseJob(reply.copy());
    if (job) void finish(map, job, encodeResult(RETURNED, content(text, "")));
  };
  const work = async (): Promise<void> => {
    try {
      while (!map.dispatcher.isClosed) {
        const operation = new Operation(Code.takeJob, map.id, type).with({ range: encodeRange(0, 1), wait: POLL });
        const page = await poll(map.dispatcher, operation, { signal: controller.signal, onLateReply });
        const job = page instanceof Error ? undefined : parseJob(page.data);
        if (job) await finish(map, job, await execute(job).catch(encodeFailure));
      }
    } catch (error) {
      if (controller.signal.aborted) return;
      stop();
      throw error;
    }
  };
  if (signal?.aborted) return;
  const unsubscribe = onAbort(signal, stop);
  const workers = await Promise.allSettled(Array.from({ length: concurrency }, work));
  unsubscribe();
  for (const worker of workers) if (worker.status === "rejected") throw worker.reason;
}

/** @internal */
export function serveRequests<T, Body>(
  map: KVMap<T>,
  type: string | undefined,
  handler: Handler<T, Body>,
  options: HandleOptions,
): Promise<void> {
  const { codec = json } = options;
  return serve(map, type ?? ANY_TYPE, options, async ({ key, body, value: stored }) => {
    const typeEnd = type === undefined ? body.indexOf("\n") : -1;
    const value = stored && decode(map.codec, key, stored);
    // Comparing encodings also finds changes that were made in place.
    const before = Buffer.from(bytesOf(content(map.codec, value)));
    const request: Request<T, Body> = {
      key, type: type ?? body.toString("utf8", 0, typeEnd), value,
      body: decodeMessage(codec, key, body.subarray(typeEnd + 1)),
    };
    const reply = content(codec, await handler(request));
    if (request.value === undefined) return encodeResult(200, reply, stored && "delete");
    // A worker's result has no flag for `Infinity`, so the value would get the map's default.
    if (request.ttl !== undefined) checkTTL(request.ttl);
    const after = content(map.codec, request.value).withOptions({ ttl: request.ttl });
    const isChanged = !stored || request.ttl !== undefined || !before.equals(bytesOf(after));
    return encodeResult(200, reply, isChanged ? after : undefined);
  });
}

/** @internal */
export function serveChecks<T>(
  map: KVMap<T>,
  validate: (write: CheckedWrite<T>) => void | Promise<void>,
  options: HandleOptions,
): Promise<void> {
  return serve(map, "write", options, async ({ key, body, value: stored, isDeletion }) => {
    let value: T | undefined;
    try {
      value = isDeletion ? undefined : decode(map.codec, key, body);
    } catch (error) {
      throw new RefusedError(422, (error as DecodeError).message);
    }
    await validate({ key, value, previous: stored && decode(map.codec, key, stored) });
    return encodeResult(200, content(text, undefined));
  });
}
