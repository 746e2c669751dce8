import { decodeCursor, encodeCursor, FeedPosition } from "./cursor";
import { readFeed } from "./feed";
import type { KVMap } from "./map";
import { checkOptions } from "./operation";
import type { IterationOptions, Revision } from "./options";
import { PARTITIONS } from "./partitions";
import { decodeOrSkip, SKIPPED } from "./polling";
import type { StoredRecord } from "./reply";

export type Change<T> =
  /** With the option `tracksKeys`, `isNew` is true if the loop did not know the key. */
  | { type: "set"; key: string; value: T; revision: Revision; isNew?: boolean }
  /** The key was deleted, or has expired. */
  | { type: "delete"; key: string; revision: Revision }
  /** All existing values have been yielded. It comes once at the start, and once after each `reset`. */
  | { type: "synced" }
  /** Changes were missed. Discard what you know: the existing values follow again. */
  | { type: "reset" };

export type WatchedChange<T> = Change<T> & {
  /** Pass it as `from` to continue after this event, also in another process. */
  readonly cursor: string;
};

export interface ChangeOptions extends IterationOptions {
  prefix?: string;
  /** `"now"` omits the existing values, and is in effect from `synced` on. A cursor continues after its event. */
  from?: "now" | (string & {});
  /** Keeps the existing keys in memory, to tell new keys from updates. It cannot be combined with a cursor. */
  tracksKeys?: boolean;
}

/** The cursor is not enumerable, since it has kilobytes and takes time to compute. */
function withCursor<T>(change: Change<T>, get: () => string): WatchedChange<T> {
  return Object.defineProperty(change, "cursor", { get }) as WatchedChange<T>;
}

function advanced(position: FeedPosition, before: number[], records: StoredRecord[]): FeedPosition {
  const offsets = before.slice();
  for (const { partition, offset } of records) offsets[partition] = offset;
  return { ...position, offsets };
}

/** @internal */
export async function* changes<T>(map: KVMap<T>, options: ChangeOptions): AsyncGenerator<WatchedChange<T>, void> {
  checkOptions(options, ["prefix", "from", "tracksKeys", "onInvalid", "signal"], ["timeout"]);
  const { from, prefix = "", signal } = options;
  const scope = `${map.name}/${prefix}`;
  const resumed = from === undefined || from === "now" ? undefined : decodeCursor(from, scope);
  if (resumed && options.tracksKeys) throw new TypeError("tracksKeys cannot be combined with a cursor.");
  const known = options.tracksKeys ? new Set<string>() : undefined;
  // Tracking needs the listing even if it is not yielded.
  const start = resumed ?? (from === "now" && !known ? "now" : undefined);
  let [isSynced, isSkipping] = [false, from === "now"];
  for await (const event of readFeed(map.dispatcher, map.id, { prefix, start, signal, wantsPositions: true })) {
    if (event instanceof Error) continue;
    if (event === "reset") {
      isSynced = isSkipping = false;
      known?.clear();
      yield withCursor({ type: "reset" }, () => encodeCursor(VOID, scope));
      continue;
    }
    const { records, before, after } = event;
    const cursorAfter = (count: number) => (): string =>
      encodeCursor(count === records.length ? after! : advanced(after!, before!, records.slice(0, count)), scope);
    for (let index = 0; index < records.length; index++) {
      signal?.throwIfAborted();
      const change = toChange(map, records[index], known, isSkipping, options);
      if (change) yield withCursor(change, cursorAfter(index + 1));
    }
    if (event.isSynced && !isSynced) {
      [isSynced, isSkipping] = [true, false];
      yield withCursor({ type: "synced" }, cursorAfter(records.length));
    }
  }
}

/** It matches no cluster, so a loop that continues from it starts with a `reset` again. */
const VOID: FeedPosition = { cluster: "0".repeat(32), mode: 0, offsets: new Array<number>(PARTITIONS).fill(0) };

function toChange<T>(
  map: KVMap<T>, record: StoredRecord, known: Set<string> | undefined, isSkipping: boolean, options: ChangeOptions,
): Change<T> | undefined {
  const [key, revision] = [record.key.toString(), record.revision];
  if (record.value === undefined) {
    known?.delete(key);
    return isSkipping ? undefined : { type: "delete", key, revision };
  }
  const isNew = known?.has(key) === false;
  known?.add(key);
  const value = isSkipping ? SKIPPED : decodeOrSkip(map.codec, key, record.value, options);
  if (value === SKIPPED) return undefined;
  return known ? { type: "set", key, value, revision, isNew } : { type: "set", key, value, revision };
}
