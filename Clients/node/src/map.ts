import { append } from "./append";
import { BatchResult, BatchStep, executeBatch, incrementOperation, sumOf } from "./batch";
import type { Decoder, Results } from "./calls";
import { bytes, Codec, decode, decodeText, json, text } from "./codecs";
import { ComputeOptions, getOrCompute, LOCK_SUFFIX } from "./compute";
import { deleteKeys } from "./deletion";
import type { Dispatcher } from "./dispatcher";
import { PartialError, withCallerStack } from "./errors";
import { CheckedWrite, HandleOptions, Handler, serveChecks, serveRequests } from "./handlers";
import { JSONReader } from "./json-reader";
import { JSONWriter } from "./json-writer";
import { countKeys, Item, listItems, listRecords, ListOptions, RangeOptions } from "./listing";
import { acquire, Lock, LockOptions, readHolder, withLock } from "./lock";
import {
  CALL_OPTIONS, checkOptions, checkReadLevel, checkText, checkTTL, Code, INCREMENT_OPTIONS, Operation, READ_OPTIONS,
} from "./operation";
import type {
  CallOptions, ConditionalOptions, IncrementOptions, ReadLevel, ReadOptions, Revision, SetOptions, WriteOptions,
} from "./options";
import { found } from "./polling";
import { Replica, ReplicaOptions } from "./replica";
import { parseDuration, Reply } from "./reply";
import { send, SendOptions } from "./sending";
import { interruptible } from "./signals";
import { changes, ChangeOptions, WatchedChange } from "./watch";
import { EMPTY } from "./writer";

/** A value with its metadata. */
export interface Entry<T> {
  value: T;
  revision: Revision;
  /** Undefined if the value has no time to live. */
  expires: Date | undefined;
}

export interface GetOptions extends ReadOptions {
  /** Sets a new time to live, in milliseconds. */
  touch?: number;
}

/** An operation of a JSON Patch (RFC 6902). */
export type PatchStep =
  | { op: "add" | "replace" | "test"; path: string; value: unknown }
  | { op: "remove"; path: string }
  | { op: "move" | "copy"; from: string; path: string };

export interface MapSettings {
  mode: "replicated" | "atomic" | "cache" | "checked";
  /** The default time to live of new keys in milliseconds, or 0. */
  ttl: number;
  /** The number of replicas that write concerns refer to; null for the cluster's. */
  replicas: number | null;
  /** Bytes of changes that are kept for slow watchers. */
  history: number;
  /** Whether keys may be evicted when memory is full. By default the nodes' `--evict` decides. */
  evict?: boolean;
  /** Bytes that one copy of the map may take. */
  quota?: number;
  /** Whether every write waits for the disk, as with the concern `"synced"`. */
  sync?: boolean;
  /** Whether keys outlive an outage during which nobody could renew them. */
  lease?: boolean;
  /** The lowest level of its reads. */
  read?: ReadLevel;
  /** The `Cache-Control` with which HTTP clients get its values. */
  cacheControl?: string;
}

const GET_OPTIONS = [...READ_OPTIONS, "touch"];
/** Reads ignore these, so that one object can serve reads and writes. */
const SHARED_OPTIONS = INCREMENT_OPTIONS.filter((name) => name !== "at");

const revisionOf = (reply: Reply): Revision => found(reply).revision;
const existed = (reply: Reply): boolean => reply.status !== 404;
const toSharedCopy = (reply: Reply): Buffer | undefined => (reply.status === 404 ? undefined : reply.sharedCopy());
const ignore = (reply: Reply): void => void found(reply);

/** A namespace of keys whose values have the type `T`. Writes also accept `Input`. */
export class KVMap<T, Input = never> {
  /** @internal The name in frames. */
  readonly id: string;
  private readonly jsonReader = new JSONReader();
  private readonly jsonWriter = new JSONWriter();

  /** @internal */
  constructor(/** @internal */ readonly dispatcher: Dispatcher, readonly name: string, readonly codec: Codec<T>) {
    this.id = name === "default" ? "" : name;
  }

  /** Returns the value, or undefined if the key does not exist. */
  get(key: string, options?: GetOptions): Promise<T | undefined> {
    return this.readOne(key, this.toValue, options);
  }

  /** Like `get`, but with the revision and the expiry. */
  entry(key: string, options?: GetOptions): Promise<Entry<T> | undefined> {
    const toEntry: Decoder<Entry<T> | undefined> = (reply, operation) => {
      if (reply.status === 404) return void this.dispatcher.misses.note(this.id, key);
      this.dispatcher.misses.noteFound(this.id, key);
      const expires = reply.expiry === 0 ? undefined : new Date(reply.expiry);
      return { value: this.toValue(reply, operation) as T, revision: reply.revision, expires };
    };
    return this.readOne(key, toEntry, options);
  }

  /** Stores a value, and returns its revision. */
  set(key: string, value: T | Input, options?: SetOptions): Promise<Revision> {
    return this.dispatcher.call(() => this.put(key, value, options), revisionOf, options);
  }

  /** Stores a value, and returns the previous one, of up to 1 MiB. */
  exchange(key: string, value: T | Input, options?: SetOptions): Promise<T | undefined> {
    return this.dispatcher.call(() => this.put(key, value, options).returningValue(), this.toPrevious, options);
  }

  /** Deletes a key, and returns whether it existed. */
  delete(key: string, options?: ConditionalOptions): Promise<boolean> {
    return this.dispatcher.call(() => this.write(this.operation(Code.delete, key), options), existed, options);
  }

  /** Deletes a key, and returns its value, of up to 1 MiB. Only one caller gets it. */
  take(key: string, options?: ConditionalOptions): Promise<T | undefined> {
    const make = (): Operation => this.write(this.operation(Code.delete, key), options).returningValue();
    return this.dispatcher.call(make, this.toPrevious, options);
  }

  /** Sets a new time to live in milliseconds, and returns whether the key exists. The revision does not change. */
  touch(key: string, ttl: number, options?: ConditionalOptions): Promise<boolean> {
    const make = (): Operation => this.touchOperation(key, ttl, this.withCondition(key, options));
    return this.dispatcher.call(make, existed, options);
  }

  /** Returns the values in the order of the keys. They are not read atomically. */
  async getMany(keys: Iterable<string>, options?: ReadOptions): Promise<(T | undefined)[]> {
    checkOptions(options, GET_OPTIONS, SHARED_OPTIONS);
    const operations = listOf(keys).map((key) => this.read(key, options));
    const { values, errors } = await this.dispatcher.callAll(operations, this.bulkDecoder, options);
    if (errors) throw withCallerStack(errors.values().next().value);
    return values;
  }

  /** Stores several values, not atomically. If some keys fail, it throws a `PartialError`. */
  async setMany(
    entries: Iterable<readonly [string, T | Input]> | Readonly<Record<string, T | Input>>,
    options?: Omit<SetOptions, "if">,
  ): Promise<void> {
    if (typeof entries !== "object") throw new TypeError("The entries must be an object, or [key, value] pairs.");
    const pairs = Symbol.iterator in entries ? (entries as Iterable<readonly [string, T]>) : Object.entries(entries);
    const operations: Operation[] = [];
    for (const pair of pairs) {
      if (!Array.isArray(pair)) throw new TypeError("The entries must be an object, or [key, value] pairs.");
      operations.push(this.plainPut(pair[0], pair[1]).withOptions(options));
      this.dispatcher.misses.noteWrite(this.id, pair[0]);
    }
    complete(operations, await this.dispatcher.callAll(operations, ignore, options));
  }

  /** Deletes several keys, not atomically, and returns how many existed. If some fail, it throws a `PartialError`. */
  async deleteMany(keys: Iterable<string>, options?: WriteOptions): Promise<number> {
    const operations = listOf(keys).map((key) => this.operation(Code.delete, key).withOptions(options));
    return complete(operations, await this.dispatcher.callAll(operations, existed, options)).filter(Boolean).length;
  }

  /**
   * Adds to a counter, and returns the sum. A missing key counts as 0. With a `bigint` the counter has 64 bits; with a
   * `number`, a sum beyond the safe integers is refused (409).
   */
  increment(key: string, by?: number, options?: IncrementOptions): Promise<number>;
  increment(key: string, by: bigint, options?: IncrementOptions): Promise<bigint>;
  increment(key: string, by: number | bigint = 1, options?: IncrementOptions): Promise<number | bigint> {
    const toSum = (reply: Reply): number | bigint => sumOf(found(reply).text(), by);
    const make = (): Operation => incrementOperation(this.id, key, by, this.withCondition(key, options));
    return this.dispatcher.call(make, toSum, options);
  }

  /** Appends text or bytes to the stored value. In a JSON map it extends a string, and never damages other JSON. */
  async append(key: string, suffix: string | Uint8Array, options?: SetOptions): Promise<Revision> {
    return await append(this, key, suffix, this.withCondition(key, options));
  }

  /** Returns the part of a JSON value at a JSON Pointer, such as `/tags/0`; undefined if there is none. */
  getAt<Part = unknown>(key: string, pointer: string, options?: ReadOptions): Promise<Part | undefined> {
    const make = (): Operation => {
      checkOptions(options, READ_OPTIONS, SHARED_OPTIONS);
      return this.operation(Code.getAt, key).withPointer(pointer).withOptions(options);
    };
    const toPart = ({ status, buffer, start, end }: Reply): Part | undefined =>
      status === 404 ? undefined : decode<Part>(json, key, buffer, start, end);
    return this.dispatcher.call(make, toPart, options);
  }

  /** Sets a part of a JSON value. A pointer such as `/tags/-` appends to an array. */
  setAt(key: string, pointer: string, part: unknown, options?: SetOptions): Promise<Revision> {
    return this.edit(() => this.operation(Code.setAt, key).withPointer(pointer).withValue(json, part), options);
  }

  /** Removes a part of a JSON value, and returns whether it existed. */
  deleteAt(key: string, pointer: string, options?: ConditionalOptions): Promise<boolean> {
    const make = (): Operation => this.write(this.operation(Code.deleteAt, key).withPointer(pointer), options);
    return this.dispatcher.call(make, existed, options);
  }

  /** Applies a JSON Merge Patch (RFC 7396), in which null removes a member. Creates a missing key. */
  merge(key: string, patch: object, options?: SetOptions): Promise<Revision> {
    return this.edit(() => this.operation(Code.merge, key).withValue(json, patch), options);
  }

  /** Applies all steps of a JSON Patch, or none. */
  patch(key: string, steps: readonly PatchStep[], options?: SetOptions): Promise<Revision> {
    return this.edit(() => this.operation(Code.patch, key).withValue(json, steps), options);
  }

  /** Executes all steps, or none. The map must have the mode `atomic`. */
  batch(steps: readonly BatchStep<T | Input>[], options?: WriteOptions): Promise<BatchResult<T>[]> {
    return executeBatch(this, steps as readonly BatchStep<T>[], options);
  }

  /** Lists the keys. A key that exists throughout the listing appears exactly once. */
  async *keys(options: ListOptions = {}): AsyncGenerator<string, void> {
    for await (const page of listRecords(this, options, false)) for (const { key } of page) yield key.toString();
  }

  /** Lists the keys with their values. */
  items(options: ListOptions = {}): AsyncGenerator<Item<T>, void> {
    return listItems(this, options);
  }

  /** Returns the number of keys in a range. With `before`, that is the zero-based rank of a key. */
  count(options: RangeOptions = {}): Promise<number> {
    return countKeys(this, options);
  }

  /**
   * Deletes the keys with a prefix, and returns their number. `timeout` applies to each 10,000 keys. It is not atomic:
   * after any error some keys may be gone, and the call can be repeated.
   */
  async deletePrefix(prefix: string, options?: WriteOptions): Promise<number> {
    if (prefix === "") throw new TypeError("The prefix must not be empty. To delete the whole map, use deleteMap.");
    return deleteKeys(this, `/${checkText(prefix, "prefix")}`, options);
  }

  /** Like `deletePrefix`, but deletes all keys and the map's settings. It requires the role `admin`. */
  deleteMap(options?: WriteOptions): Promise<number> {
    return deleteKeys(this, "*", options);
  }

  /** Yields the existing values, then `synced`, and then every change. It resumes by itself after failures. */
  changes(options: ChangeOptions = {}): AsyncGenerator<WatchedChange<T>, void> {
    return interruptible(options.signal, (signal) => changes(this, { ...options, signal }));
  }

  /** Loads a copy of the map into memory, and keeps it up to date until it is closed. */
  replica(options: ReplicaOptions = {}): Promise<Replica<T>> {
    return Replica.load(this, options);
  }

  /** Waits in line for the lock with this key, and renews it until it is released. */
  lock(key: string, options: LockOptions = {}): Promise<Lock> {
    return acquire(new KVMap(this.dispatcher, this.name, text), key, options);
  }

  /** Runs `action` with the lock, and releases it however the action ends. Throws if the lock was lost meanwhile. */
  withLock<Result>(
    key: string, action: (lock: Lock) => Result | Promise<Result>, options: LockOptions = {},
  ): Promise<Result> {
    return withLock(this.lock(key, options), action);
  }

  /** Returns the name of a lock's holder, or undefined if the lock is free. */
  lockHolder(key: string, options?: CallOptions): Promise<string | undefined> {
    return readHolder(new KVMap(this.dispatcher, this.name, text), key, options);
  }

  /**
   * Returns the value. If it is missing, one caller stores the result of `compute` while the others wait. If that
   * caller fails, the next one takes over.
   */
  getOrCompute(key: string, compute: () => T | Promise<T>, options: ComputeOptions = {}): Promise<T> {
    return getOrCompute(this, new KVMap(this.dispatcher, this.name + LOCK_SUFFIX, text), key, compute, options);
  }

  /** Serves requests of one type. Resolves when the signal is aborted or the client is closed. */
  handle<Body = unknown>(type: string, handler: Handler<T, Body>, options?: HandleOptions): Promise<void>;
  /** Serves the requests from Node.js clients whose type has no worker of its own. */
  handle<Body = unknown>(handler: Handler<T, Body>, options?: HandleOptions): Promise<void>;
  handle(first: string | Handler<T, unknown>, second?: unknown, third?: HandleOptions): Promise<void> {
    if (typeof first === "function") return serveRequests(this, undefined, first, (second as HandleOptions) ?? {});
    return serveRequests(this, first ?? "", second as Handler<T, unknown>, third ?? {});
  }

  /** Validates the writes to a map with the mode `checked`. To reject one, throw a `RefusedError`. */
  check(validate: (write: CheckedWrite<T>) => void | Promise<void>, options: HandleOptions = {}): Promise<void> {
    return serveChecks(this, validate, options);
  }

  /** Sends a request to a worker, and returns its reply. Requests for one key are served one at a time. */
  send<Result = unknown>(key: string, type: string, body?: unknown, options: SendOptions = {}): Promise<Result> {
    return send(this, key, type, body, options);
  }

  settings(options?: CallOptions): Promise<MapSettings> {
    const make = (): Operation => {
      checkOptions(options, CALL_OPTIONS);
      return this.operation(Code.settings, "-").withBytes(EMPTY);
    };
    return this.dispatcher.call(make, toSettings, options);
  }

  /** Replaces all settings of the map. Omitted settings get their defaults, but an atomic map or cache stays one. */
  configure(settings: Partial<MapSettings>, options?: CallOptions): Promise<MapSettings> {
    const ttl = settings.ttl ? `${settings.ttl}ms` : undefined;
    return this.sendSettings({ ...toFields(settings), ttl }, options);
  }

  /** Changes the given settings, and keeps the others. `null` restores a default. Requires nodes of version 0.5.0. */
  updateSettings(
    changes: { [Name in keyof MapSettings]?: MapSettings[Name] | null }, options?: CallOptions,
  ): Promise<MapSettings> {
    const ttl = typeof changes.ttl === "number" ? `${changes.ttl}ms` : changes.ttl;
    return this.sendSettings({ patch: { ...toFields(changes), ttl } }, options);
  }

  /** @internal */
  withCondition<Options extends ConditionalOptions | undefined>(key: string, options: Options): Options {
    return this.dispatcher.misses.resolve(this.id, key, options);
  }

  private sendSettings(body: object, options: CallOptions | undefined): Promise<MapSettings> {
    const make = (): Operation => {
      checkOptions(options, CALL_OPTIONS);
      return this.operation(Code.configure, "-").withValue(json, body);
    };
    return this.dispatcher.call(make, toSettings, options);
  }

  private operation(code: Code, key: string): Operation {
    return new Operation(code, this.id, key);
  }

  private write(operation: Operation, options: SetOptions | undefined): Operation {
    return operation.withOptions(this.withCondition(operation.key, options));
  }

  private put(key: string, value: T | Input, options: SetOptions | undefined): Operation {
    return this.write(this.plainPut(key, value), options);
  }

  private plainPut(key: string, value: T | Input): Operation {
    const operation = this.operation(Code.put, key);
    if (this.codec === json) return operation.withJSON(this.jsonWriter, value);
    const isBytes = (this.codec as Codec<unknown>) === bytes && value instanceof Uint8Array;
    return isBytes ? operation.withCopy(value) : operation.withValue(this.codec, value as T);
  }

  private readOne<Result>(key: string, decoder: Decoder<Result>, options: GetOptions | undefined): Promise<Result> {
    const make = (): Operation => {
      checkOptions(options, GET_OPTIONS, SHARED_OPTIONS);
      return this.read(key, options);
    };
    return this.dispatcher.call(make, decoder, options);
  }

  private read(key: string, options: GetOptions | undefined): Operation {
    if (options?.touch === undefined) return this.operation(Code.get, key).withOptions(options);
    checkReadLevel(options.read);
    return this.touchOperation(key, options.touch, undefined).returningValue();
  }

  private touchOperation(key: string, ttl: number, options: ConditionalOptions | undefined): Operation {
    checkTTL(ttl);
    return this.operation(Code.touch, key).withBytes(EMPTY).withOptions({ ...options, ttl });
  }

  private edit(make: () => Operation, options: SetOptions | undefined): Promise<Revision> {
    return this.dispatcher.call(() => this.write(make(), options), revisionOf, options);
  }

  /** Bytes and texts share memory with their neighbours, which saves work but can keep those alive. */
  private get bulkDecoder(): Decoder<T | undefined> {
    const codec: Codec<unknown> = this.codec;
    if (codec === bytes) return toSharedCopy as Decoder<T | undefined>;
    return codec === text ? this.fromText : this.toValue;
  }

  private readonly toValue: Decoder<T | undefined> = (reply, { key }) => {
    if (reply.status === 404) return undefined;
    if (this.codec !== json) return decode(this.codec, key, reply.buffer, reply.start, reply.end);
    const value = this.jsonReader.read(reply);
    return value === undefined ? decodeText(this.codec, key, reply) : (value as T);
  };

  private readonly toPrevious: Decoder<T | undefined> = (reply, operation) =>
    reply.isRecord ? this.toValue(reply, operation) : undefined;

  private readonly fromText: Decoder<T | undefined> = (reply, { key }) =>
    reply.status === 404 ? undefined : decodeText(this.codec, key, reply);
}

function listOf(keys: Iterable<string>): readonly string[] {
  if (typeof keys === "string") throw new TypeError("Expected a list of keys, but got a string.");
  return Array.from(keys);
}

function complete<T>(operations: Operation[], { values, errors }: Results<T>): T[] {
  if (errors) throw new PartialError(new Map([...errors].map(([index, error]) => [operations[index].key, error])));
  return values;
}

function toFields({ cacheControl, ...others }: { cacheControl?: string | null }): object {
  return { "cache-control": cacheControl, ...others };
}

function toSettings(reply: Reply): MapSettings {
  const { "cache-control": cacheControl, ...settings } = JSON.parse(found(reply).text()).settings;
  if (cacheControl !== undefined) settings.cacheControl = cacheControl;
  return { ...settings, ttl: parseDuration(settings.ttl) };
}
