import type { DecodeError } from "./errors";

/** The version of a value, `partition-epoch-offset`. It is the `ETag` of the HTTP API, without quotes. */
export type Revision = string;

/** What a write requires: that the key is `"absent"`, that it is `"present"`, or that it has this revision. */
export type Condition = "absent" | "present" | (Revision & {});

/** How many nodes must hold a write before it is acknowledged. `"synced"` is a majority, on disk. */
export type Concern = "majority" | "all" | "synced" | number;

/** How current a read must be. At every level, a client reads its own writes. */
export type ReadLevel = "local" | "committed" | "linearizable";

export interface CallOptions {
  /** Milliseconds for the call, including retries. The default is the client's. */
  timeout?: number;
  /** Rejects the call with the signal's reason. A write that was already sent may still be applied. */
  signal?: AbortSignal;
}

export interface ReadOptions extends CallOptions {
  /** The default is `"local"`. */
  read?: ReadLevel;
}

export interface WriteOptions extends CallOptions {
  /** The default is `"majority"`. */
  concern?: Concern;
}

export interface ConditionalOptions extends WriteOptions {
  /** If the condition does not hold, the call fails with a `ConditionFailedError`. */
  if?: Condition;
}

export interface SetOptions extends ConditionalOptions {
  /** The time to live, in milliseconds. With `Infinity` the value never expires, even if its map has a default. */
  ttl?: number;
  /** With `false`, an existing key keeps its time to live, and `ttl` applies only to a new key. */
  renew?: boolean;
}

export interface IncrementOptions extends SetOptions {
  /** A decrement below this is refused (409). */
  min?: number | bigint;
  /** An increment above this is refused (409). */
  max?: number | bigint;
  /** A JSON Pointer to the counter inside a JSON value. */
  at?: string;
}

export interface IterationOptions {
  /** Ends the loop by throwing the signal's reason. */
  signal?: AbortSignal;
  /** Gets the error for each value that cannot be decoded, which is then skipped. By default the loop throws it. */
  onInvalid?: (error: DecodeError) => void;
}
