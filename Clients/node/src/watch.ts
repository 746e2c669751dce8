import { readFeed } from "./feed";
import type { KVMap } from "./map";
import type { IterationOptions, Revision } from "./options";
import { decodeOrSkip, SKIPPED } from "./polling";

export type Change<T> =
  | { type: "set"; key: string; value: T; revision: Revision }
  /** The key was deleted, or has expired. */
  | { type: "delete"; key: string; revision: Revision }
  /** All existing values have been yielded. It comes once at the start, and once after each `reset`. */
  | { type: "synced" }
  /** Changes were missed. Discard what you know: the existing values follow again. */
  | { type: "reset" };

export interface ChangeOptions extends IterationOptions {
  prefix?: string;
  /** Omits the existing values. The watch is in effect from `synced` on. */
  from?: "now";
}

/** @internal */
export async function* changes<T>(map: KVMap<T>, options: ChangeOptions): AsyncGenerator<Change<T>, void> {
  let isSynced = false;
  for await (const event of readFeed(map.dispatcher, map.id, options)) {
    if (event instanceof Error) continue;
    if (event === "reset") {
      isSynced = false;
      yield { type: "reset" };
      continue;
    }
    for (const record of event.records) {
      options.signal?.throwIfAborted();
      const [key, revision] = [record.key.toString(), record.revision];
      if (record.value === undefined) {
        yield { type: "delete", key, revision };
      } else {
        const value = decodeOrSkip(map.codec, key, record.value, options);
        if (value !== SKIPPED) yield { type: "set", key, value, revision };
      }
    }
    if (event.isSynced && !isSynced) {
      isSynced = true;
      yield { type: "synced" };
    }
  }
}
