import { EventEmitter } from "node:events";
import { leaseTime } from "./clock";
import { checkTimeout } from "./dispatcher";
import { DecodeError, UnavailableError } from "./errors";
import { readFeed } from "./feed";
import type { KVMap } from "./map";
import { CALL_OPTIONS, checkOptions } from "./operation";
import type { CallOptions, Revision } from "./options";
import { decodeOrSkip, isolated, pause, SKIPPED } from "./polling";
import type { StoredRecord } from "./reply";
import { onAbort } from "./signals";
import { clearTimeout, setTimeout } from "./timers";

export interface ReplicaOptions extends CallOptions {
  /** Only keys that start with this are copied. */
  prefix?: string;
  /** Milliseconds for which loading may make no progress. The default is the client's timeout. */
  timeout?: number;
  /** Aborts the loading, or closes the replica later. */
  signal?: AbortSignal;
  /** Gets the error for each value that cannot be decoded. Such keys are omitted. By default they fail the loading. */
  onInvalid?: (error: DecodeError) => void;
}

export interface ReplicaChange<T> {
  key: string;
  /** Undefined if the key is gone. */
  value: T | undefined;
  previous: T | undefined;
  /** Whether the key is new, has another value, or is gone. The property is not enumerable. */
  readonly type?: "add" | "update" | "remove";
}

/** Milliseconds that a poll waits, and after which the copy is stale if some owner has not confirmed it. */
const WAIT = 1500;
const MAX_AGE = 2500;

type Contents<T> = Map<string, { value: T; revision: Revision }>;

export interface Replica<T> {
  on(event: "change", listener: (change: Required<ReplicaChange<T>>) => void): this;
  once(event: "change", listener: (change: Required<ReplicaChange<T>>) => void): this;
}

/** A live, read-only copy of a map. It keeps its data while the nodes are unreachable. */
export class Replica<T> extends EventEmitter {
  /** The last error of the updates, such as a rejected token or an invalid value. */
  lastError: Error | undefined;
  private contents: Contents<T> = new Map();
  private isSynced = false;
  private currentAt = -Infinity;
  private isLoaded = false;
  private readonly controller = new AbortController();

  private constructor(private readonly map: KVMap<T>, private readonly options: ReplicaOptions) {
    super();
  }

  /** @internal */
  static load<T>(map: KVMap<T>, options: ReplicaOptions): Promise<Replica<T>> {
    const replica = new Replica(map, options);
    return new Promise((resolve, reject) => replica.run(() => resolve(replica)).catch(reject));
  }

  /** Whether changes may be missing, because the replica is disconnected, catching up or closed, or was paused. */
  get isStale(): boolean {
    if (!this.isSynced || !this.map.dispatcher.isConnected || this.controller.signal.aborted) return true;
    return leaseTime() - this.currentAt > MAX_AGE;
  }

  get size(): number {
    return this.contents.size;
  }

  get(key: string): T | undefined {
    return this.contents.get(key)?.value;
  }

  has(key: string): boolean {
    return this.contents.has(key);
  }

  keys(): IterableIterator<string> {
    return this.contents.keys();
  }

  *[Symbol.iterator](): IterableIterator<[string, T]> {
    for (const [key, { value }] of this.contents) yield [key, value];
  }

  /** Stops the updates. Until then, the replica keeps the process alive. */
  close(): void {
    this.controller.abort();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** Only throws before the replica is loaded. */
  private async run(onLoad: () => void): Promise<void> {
    const { signal, timeout = this.map.dispatcher.timeout } = this.options;
    checkOptions(this.options, ["prefix", "onInvalid", ...CALL_OPTIONS]);
    signal?.throwIfAborted();
    const abort = (): void => this.controller.abort(signal?.reason);
    const onStall = (): void => this.controller.abort(new UnavailableError("Loading the replica timed out."));
    const timer = setTimeout(onStall, Math.min(checkTimeout(timeout), 2 ** 31 - 1));
    const onProgress = (): void => {
      if (!this.isLoaded) return void timer.refresh();
      clearTimeout(timer);
      onLoad();
    };
    const unsubscribe = onAbort(signal, abort);
    try {
      while (!this.controller.signal.aborted && !this.map.dispatcher.isClosed) {
        try {
          await this.follow(onProgress);
        } catch (error) {
          if (!this.isLoaded) throw error;
          if (!this.controller.signal.aborted) this.lastError = error as Error;
          this.isSynced = false;
          await pause(1000, this.controller);
        }
      }
      if (!this.isLoaded) throw new UnavailableError("The client was closed.");
    } finally {
      clearTimeout(timer);
      unsubscribe();
      this.close();
    }
  }

  private async follow(onProgress: () => void): Promise<void> {
    // A full listing is collected separately, so that readers never see a partial one.
    let listing: Contents<T> | undefined = new Map();
    const options = { prefix: this.options.prefix, wait: WAIT, signal: this.controller.signal };
    for await (const event of readFeed(this.map.dispatcher, this.map.id, options)) {
      this.isSynced = false;
      if (event instanceof Error) {
        this.lastError = event;
      } else if (event === "reset") {
        listing = new Map();
      } else {
        [this.isSynced, this.currentAt] = [event.isSynced, event.currentAt];
        for (const record of event.records) this.apply(record, listing ?? this.contents);
        if (listing && event.isSynced) {
          this.replace(listing);
          listing = undefined;
        }
        if (event.records.length > 0 || event.isSynced) onProgress();
      }
    }
  }

  private apply({ key: name, value: data, revision }: StoredRecord, contents: Contents<T>): void {
    const key = name.toString();
    const previous = contents.get(key);
    // A touch changes neither the value nor the revision.
    if (data && previous?.revision === revision) return;
    const value = data ? decodeOrSkip(this.map.codec, key, data, { onInvalid: this.onInvalid }) : SKIPPED;
    if (value === SKIPPED) contents.delete(key);
    else contents.set(key, { value, revision });
    if (contents === this.contents && (previous || value !== SKIPPED)) this.notify(key, previous);
  }

  private replace(contents: Contents<T>): void {
    const old = this.contents;
    this.contents = contents;
    if (this.isLoaded) {
      for (const [key, previous] of old) if (!contents.has(key)) this.notify(key, previous);
      for (const [key, { revision }] of contents) {
        if (old.get(key)?.revision !== revision) this.notify(key, old.get(key));
      }
    }
    this.isLoaded = true;
  }

  private notify(key: string, previous: { value: T } | undefined): void {
    const type = !this.has(key) ? "remove" : previous ? "update" : "add";
    const change = { key, value: this.get(key), previous: previous?.value };
    isolated(() => this.emit("change", Object.defineProperty(change, "type", { value: type })));
  }

  private readonly onInvalid = (error: DecodeError): void => {
    if (!this.isLoaded && !this.options.onInvalid) throw error;
    this.lastError = error;
    isolated(() => this.options.onInvalid?.(error));
  };
}
