// Fills a new cluster once. The keys in `kvd.restore` are those of the Swift client, so that both can take part.

import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { falseIfConflict, UnavailableError } from "./errors";
import { readFeed } from "./feed";
import type { KVMap } from "./map";

/** @internal */
export const RESTORE_MAP = "kvd.restore";
const LOCK_TTL = 10_000;
const NEWEST = { read: "linearizable" } as const;

/** @internal */
export async function restoreIfNew(marks: KVMap<string>, fill: (signal: AbortSignal) => unknown): Promise<boolean> {
  const isDone = async (): Promise<boolean> => (await marks.get("done", NEWEST)) !== undefined;
  while (!(await isDone()) && (await wasNew(marks))) {
    const lock = await marks.lock("lock", { ttl: LOCK_TTL, wait: Infinity });
    try {
      if (await isDone()) break;
      await fill(lock.signal);
      if (!lock.isHeld) continue;
      await marks.set("done", randomUUID());
      return true;
    } finally {
      await lock.release().catch(() => undefined);
    }
  }
  return false;
}

/** The verdict is stored, so that all clients agree on it and an interrupted fill is repeated. */
async function wasNew(marks: KVMap<string>): Promise<boolean> {
  for (;;) {
    const verdict = await marks.get("verdict", NEWEST);
    if (verdict !== undefined) return verdict === "new";
    await marks.set("verdict", (await hasRecords(marks)) ? "used" : "new", { if: "absent" }).catch(falseIfConflict);
  }
}

/** Whether anything was ever written. A watch of any map reports the end of every partition's log. */
async function hasRecords({ dispatcher, id }: KVMap<string>): Promise<boolean> {
  const deadline = performance.now() + dispatcher.timeout;
  for await (const event of readFeed(dispatcher, id, { start: "now", wantsPositions: true })) {
    if (event instanceof Error) throw event;
    if (event !== "reset" && event.isSynced) return event.after!.offsets.some((offset) => offset > 0);
    if (performance.now() > deadline) throw new UnavailableError("Some partitions have no owner.");
  }
  throw new UnavailableError("The client was closed.");
}
