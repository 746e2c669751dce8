// The protocol for reading the changes of a map: "Pages of changes" in Frames.md.

import { performance } from "node:perf_hooks";
import { leaseTime } from "./clock";
import type { FeedPosition } from "./cursor";
import { Dispatcher, POLL } from "./dispatcher";
import { UnavailableError } from "./errors";
import { checkText, Code, COMMITTED, encodeListing, Operation } from "./operation";
import { PARTITIONS } from "./partitions";
import { Page, pause, poll, sharedController } from "./polling";
import { readRecords, StoredRecord } from "./reply";

/** The offset that stands for the end of a partition's log. */
const END = 2 ** 48 - 1;
const AS_OF = 0x4000;
const RESETS = 0x8000;

/** One core of one node, which reports the changes of the partitions that it owns. */
interface Source {
  /** Any of these partitions, by which requests are routed. */
  partition: number;
  feed: number;
  next: bigint;
  isSynced: boolean;
  isPolled: boolean;
  /** When to ask for the offsets again. They must stay recent, because nodes soon forget deletions. */
  offsetsDue: number;
  /** By `leaseTime`: when the wait of the last request ends, and when the source last had nothing more to report. */
  waitEnd: number;
  currentAt: number;
}

/** What a feed knows of each partition, and which sources to ask for more. It does no I/O. */
class FeedState {
  private readonly offsets: number[];
  /** For partitions that are being listed: up to where deletions need not be reported. */
  private readonly asOf = new Map<number, number>();
  private readonly sourceOf = new Array<Source | undefined>(PARTITIONS).fill(undefined);
  private readonly sources = new Set<Source>();
  private isCovered = false;
  private cluster = "";
  private mode = 0;

  constructor(
    private readonly map: string, private readonly prefix: string, private readonly wait: number,
    start: FeedOptions["start"],
  ) {
    this.offsets = new Array<number>(PARTITIONS).fill(start === "now" ? END : 0);
    if (typeof start !== "object") return;
    [this.cluster, this.mode, this.offsets] = [start.cluster, start.mode, start.offsets.slice()];
  }

  get isSynced(): boolean {
    return this.isCovered && [...this.sources].every((source) => source.isSynced);
  }

  get currentAt(): number {
    return Math.min(...[...this.sources].map((source) => source.currentAt));
  }

  get position(): FeedPosition {
    return { cluster: this.cluster, mode: this.mode, offsets: this.offsets.slice() };
  }

  /** The requests to send now. */
  requests(): [Source, Operation][] {
    // One request at a time looks for owners, since its reply shows which partitions remain.
    if (!this.isCovered && ![...this.sources].some((source) => source.isPolled && source.feed === 0)) {
      const partition = this.sourceOf.indexOf(undefined);
      const source = {
        partition, feed: 0, next: BigInt(0), isSynced: false, isPolled: false, offsetsDue: 0, waitEnd: 0,
        currentAt: -Infinity,
      };
      this.sources.add(source);
      this.sourceOf.forEach((known, index) => (this.sourceOf[index] = known ?? source));
      this.isCovered = true;
    }
    return [...this.sources].filter((source) => !source.isPolled).map((source) => [source, this.request(source)]);
  }

  private request(source: Source): Operation {
    const wantsOffsets = source.isSynced && performance.now() >= source.offsetsDue;
    if (wantsOffsets || !source.isSynced) source.offsetsDue = performance.now() + POLL;
    source.isPolled = true;
    const wait = wantsOffsets ? 0 : this.wait;
    source.waitEnd = leaseTime() + wait;
    const head = Buffer.alloc(24);
    const places: Buffer[] = [];
    if (source.isSynced) {
      head.writeUInt32LE(source.feed, 0);
      head.writeUInt32LE(wantsOffsets ? 2 : 0, 4);
      head.writeBigUInt64LE(source.next, 8);
    } else {
      this.sourceOf.forEach((owner, partition) => {
        if (owner !== source) return;
        places.push(encodePlace(partition, this.offsets[partition]));
        if (this.asOf.has(partition)) places.push(encodePlace(partition | AS_OF, this.asOf.get(partition)!));
      });
      head.writeUInt32LE(places.length, 16);
    }
    return new Operation(Code.readChanges, this.map, `/${this.prefix}`)
      .withBytes(Buffer.concat([head, ...places]))
      .with({ listing: encodeListing(source.partition, 0, 1, 1), read: COMMITTED, wait });
  }

  /** Returns the new records; "ownerless" to ask again in a moment; or "reset" if all that is known is void. */
  accept(source: Source, { data, cluster }: Page): StoredRecord[] | "ownerless" | "reset" {
    source.isPolled = false;
    const [feed, flags, placeCount, count] = [0, 4, 16, 20].map((at) => data.readUInt32LE(at));
    const mode = flags & 0x30;
    this.cluster ||= cluster;
    this.mode ||= mode;
    if (cluster !== this.cluster || (mode !== 0 && mode !== this.mode)) return "reset";
    const wasSynced = source.isSynced;
    if (feed === 0) {
      // The feed's numbering has ended, but the offsets are still valid.
      if (!wasSynced) this.release(source, new Set());
      [source.feed, source.isSynced] = [0, false];
      return wasSynced ? [] : "ownerless";
    }
    const places = Array.from({ length: placeCount }, (_, index) => decodePlace(data, 24 + 8 * index)).filter(
      ({ partition }) => this.sourceOf[partition] === source,
    );
    if (places.some((place) => place.flags & RESETS)) return "reset";
    const records = readRecords(data, 24 + 8 * placeCount, count).filter(({ partition, offset }) => {
      const known = this.offsets[partition];
      if (this.sourceOf[partition] !== source || (offset <= known && known !== END)) return false;
      this.offsets[partition] = offset;
      return true;
    });
    for (const { partition, offset, flags } of places) {
      if (flags & AS_OF) {
        this.asOf.set(partition, offset);
      } else if (!wasSynced || offset > this.offsets[partition]) {
        this.asOf.delete(partition);
        this.offsets[partition] = offset;
      }
    }
    [source.feed, source.next] = [feed, data.readBigUInt64LE(8)];
    // The reply may have lain in a buffer while the process was paused.
    if (flags & 1) [source.isSynced, source.currentAt] = [true, Math.min(leaseTime(), source.waitEnd)];
    if (wasSynced) return records;
    this.release(source, new Set(places.map(({ partition }) => partition)));
    return places.length === 0 ? "ownerless" : records;
  }

  /** The partitions of a source, except `kept`, need another source. */
  private release(source: Source, kept: Set<number>): void {
    this.sourceOf.forEach((owner, partition) => {
      if (owner !== source || kept.has(partition)) return;
      this.sourceOf[partition] = undefined;
      this.isCovered = false;
    });
    if (kept.size === 0) this.sources.delete(source);
  }
}

function encodePlace(partitionAndFlags: number, offset: number): Buffer {
  const place = Buffer.allocUnsafe(8);
  place.writeUIntLE(offset, 0, 6);
  place.writeUInt16LE(partitionAndFlags, 6);
  return place;
}

function decodePlace(data: Buffer, at: number): { partition: number; offset: number; flags: number } {
  const flags = data.readUInt16LE(at + 6);
  return { partition: flags & 0x3fff, offset: data.readUIntLE(at, 6), flags };
}

export interface FeedPage {
  records: StoredRecord[];
  isSynced: boolean;
  /** Up to when all changes are known, by `leaseTime`. */
  currentAt: number;
  /** With `wantsPositions`: the offsets before these records, and the position after them. */
  before?: number[];
  after?: FeedPosition;
}

/** New records, a reset that voids all earlier ones, or the reason for a delay. */
export type FeedEvent = FeedPage | "reset" | UnavailableError;

export interface FeedOptions {
  prefix?: string;
  start?: "now" | FeedPosition;
  /** Milliseconds that each poll waits for a change. */
  wait?: number;
  wantsPositions?: boolean;
  signal?: AbortSignal;
}

/** Reads changes until the client is closed. It keeps one long poll at each source, and only while it is consumed. */
export async function* readFeed(
  dispatcher: Dispatcher,
  map: string,
  options: FeedOptions,
): AsyncGenerator<FeedEvent, void> {
  const prefix = checkText(options.prefix ?? "", "prefix");
  for (let { start } = options; ; start = undefined) {
    yield* readUntilReset(dispatcher, new FeedState(map, prefix, options.wait ?? POLL, start), options);
    if (dispatcher.isClosed) return;
    yield "reset";
  }
}

async function* readUntilReset(
  dispatcher: Dispatcher,
  state: FeedState,
  { signal, wantsPositions }: FeedOptions,
): AsyncGenerator<FeedEvent, void> {
  let after = wantsPositions ? state.position : undefined;
  const polls = sharedController();
  const abort = (): void => polls.abort();
  const results: [Source, Promise<Page | UnavailableError>][] = [];
  let wake = (): void => undefined;
  signal?.addEventListener("abort", abort);
  try {
    while (!dispatcher.isClosed) {
      signal?.throwIfAborted();
      for (const [source, operation] of state.requests()) {
        const result = poll(dispatcher, operation, { signal: polls.signal });
        const deliver = (): void => {
          results.push([source, result]);
          wake();
        };
        result.then(deliver, deliver);
      }
      if (results.length === 0) await new Promise<void>((resolve) => (wake = resolve));
      signal?.throwIfAborted();
      const [source, result] = results.shift()!;
      const page = await result;
      if (page instanceof Error) {
        source.isPolled = false;
        if (!dispatcher.isClosed) yield page;
        continue;
      }
      const records = state.accept(source, page);
      if (records === "reset") return;
      const before = after?.offsets;
      after &&= state.position;
      const { isSynced, currentAt } = state;
      yield { records: records === "ownerless" ? [] : records, isSynced, currentAt, before, after };
      if (records === "ownerless") await pause(100, { signal });
    }
  } finally {
    signal?.removeEventListener("abort", abort);
    abort();
  }
}
