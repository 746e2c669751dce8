import { DecodeError, RefusedError } from "./errors";
import type { KVMap } from "./map";
import {
  checkInteger, checkOptions, checkText, Code, encodeInteger, encodeListing, Operation, READ_OPTIONS,
} from "./operation";
import type { IterationOptions, ReadOptions, Revision } from "./options";
import { PARTITIONS } from "./partitions";
import { body, decodeOrSkip, SKIPPED } from "./polling";
import { readRecords, readU64, StoredRecord } from "./reply";
import { EMPTY } from "./writer";

/** A position in a listing: a key, or a number and a key if the order is by value. The key need not exist. */
export type Bound = string | { value: number | bigint; key: string };

export interface RangeOptions extends ReadOptions {
  prefix?: string;
  /** Sorts by key, or by numeric value, which omits other values. The default is by key with a bound, else unsorted. */
  order?: "key" | "value";
  /** Sorts in descending order. */
  reverse?: boolean;
  /** The exclusive start, in the direction of the listing. */
  after?: Bound;
  /** The exclusive end, in the direction of the listing. */
  before?: Bound;
}

/** `timeout` applies to each page. */
export interface ListOptions extends IterationOptions, RangeOptions {
  /** The maximum number of keys, including those that `onInvalid` skips. */
  limit?: number;
}

export interface Item<T> {
  key: string;
  value: T;
  revision: Revision;
}

const PAGE = 1000;
const RANGE_OPTIONS = ["prefix", "order", "reverse", "after", "before", ...READ_OPTIONS];
const ORDERS = [undefined, "key", "value"];

const enum Flag { reverse = 1, values = 2, after = 4, before = 8, whole = 16, count = 32, allowsHashOrder = 64 }

/** A key with its number: the nearest double, and the rest of an integer that has no exact one. */
interface SortKey {
  key: Buffer;
  number: number;
  rest: number;
}

type Ranked = StoredRecord & SortKey;

/** The request for a page. In hash order it starts at `partition` and `tag`. */
interface Query {
  order: RangeOptions["order"];
  flags: number;
  after?: SortKey;
  before?: SortKey;
  partition: number;
  tag: number;
}

interface Page {
  records: StoredRecord[];
  /** Whether more records follow in a sorted listing. */
  isTruncated: boolean;
  partition: number;
  tag: number;
}

function rank(record: StoredRecord, byValue: boolean): Ranked {
  const digits = byValue ? record.value?.toString().trim() ?? "0" : "0";
  const number = Number(digits);
  const isInexact = !Number.isSafeInteger(number) && Math.abs(number) <= 2 ** 63 && /^[+-]?\d+$/.test(digits);
  return { ...record, number, rest: isInexact ? Number(BigInt(digits) - BigInt(number)) : 0 };
}

function parseBound(bound: Bound | undefined, byValue: boolean): SortKey | undefined {
  // As in HTTP, an empty key is no bound.
  if (bound === undefined || bound === "") return undefined;
  if (typeof bound !== (byValue ? "object" : "string")) {
    throw new TypeError("after and before must be keys, or { value, key } if the order is by value.");
  }
  const { key, value } = typeof bound === "string" ? { key: bound, value: 0 } : bound;
  if (typeof value === "bigint") encodeInteger(value, "The value of a bound");
  else if (!Number.isFinite(value)) throw new RangeError("The value of a bound must be a finite number.");
  const number = Number(value);
  const rest = typeof value === "bigint" ? Number(value - BigInt(number)) : 0;
  return { key: Buffer.from(checkText(key, "key")), number, rest };
}

function parseQuery(options: RangeOptions, flags: number): Query {
  if (!ORDERS.includes(options.order)) throw new TypeError('order must be "key" or "value".');
  const needsOrder = flags & Flag.count || options.after !== undefined || options.before !== undefined;
  const order = options.order ?? (needsOrder ? "key" : undefined);
  if (options.reverse && !order) throw new TypeError("reverse requires an order.");
  const [after, before] = [options.after, options.before].map((bound) => parseBound(bound, order === "value"));
  return { order, flags: flags | (options.reverse ? Flag.reverse : 0), after, before, partition: 0, tag: 0 };
}

function encodeTerms({ order, flags, after, before }: Query): Buffer {
  const terms = Buffer.alloc(40);
  terms[0] = ORDERS.indexOf(order);
  terms[1] = flags | (after ? Flag.after : 0) | (before ? Flag.before : 0);
  [after, before].forEach((bound, index) => {
    if (!bound) return;
    terms.writeUInt16LE(bound.key.length, 2 + 2 * index);
    terms.writeDoubleLE(bound.number, 8 + 16 * index);
    terms.writeBigInt64LE(BigInt(bound.rest), 16 + 16 * index);
  });
  return Buffer.concat([terms, after?.key ?? EMPTY, before?.key ?? EMPTY]);
}

function request<T>(map: KVMap<T>, options: RangeOptions, query: Query, limit: number): Promise<Buffer> {
  const key = `/${checkText(options.prefix ?? "", "prefix")}`;
  const listing = encodeListing(query.partition, query.tag, limit, 0xffffffff);
  const make = (): Operation =>
    new Operation(Code.list, map.id, key).withBytes(encodeTerms(query)).with({ listing }).withOptions(options);
  return map.dispatcher.call(make, body, options).catch((error) => {
    const isNew = options.after || options.before || options.read || query.flags & Flag.count;
    if (!(isNew && error instanceof RefusedError && error.status === 400)) throw error;
    throw new RefusedError(400, `${error.message} Bounds, counts and read levels require kvd 0.5.0 on all nodes.`);
  });
}

function parsePage(page: Buffer): Page {
  const records = readRecords(page, 16, page.readUInt32LE(8));
  const [partition, tag] = [page.readUInt16LE(0), page.readUInt32LE(4)];
  return { records, isTruncated: page.readUInt16LE(2) !== 0, partition, tag };
}

/** @internal */
export async function countKeys<T>(map: KVMap<T>, options: RangeOptions): Promise<number> {
  checkOptions(options, RANGE_OPTIONS);
  return readU64(await request(map, options, parseQuery(options, Flag.whole | Flag.count), 1), 16);
}

/** @internal Yields pages of records. */
export async function* listRecords<T>(
  map: KVMap<T>,
  options: ListOptions,
  withValues: boolean,
): AsyncGenerator<StoredRecord[], void> {
  checkOptions(options, [...RANGE_OPTIONS, "limit", "onInvalid"]);
  const query = parseQuery(options, withValues || options.order === "value" ? Flag.values : 0);
  let remaining = checkInteger(options.limit ?? Number.MAX_SAFE_INTEGER, "limit", 0, Number.MAX_SAFE_INTEGER);
  if (remaining === 0) return;
  for await (const records of listMerged(map, options, query, Math.min(PAGE, remaining))) {
    yield records.slice(0, remaining);
    remaining -= records.length;
    if (remaining <= 0) return;
  }
}

/** Yields pages that the node has merged from all partitions. */
async function* listMerged<T>(
  map: KVMap<T>,
  options: RangeOptions,
  start: Query,
  pageSize: number,
): AsyncGenerator<StoredRecord[], void> {
  const flags = start.flags | Flag.whole;
  let query: Query = { ...start, flags };
  // Only key order uses the index. A node that cannot build an index replies in hash order.
  if (!start.order && options.prefix) query = { ...start, order: "key", flags: flags | Flag.allowsHashOrder };
  for (let mayFallBack = !start.after && !start.before && (options.read ?? "local") === "local"; ; ) {
    let page: Page;
    try {
      page = parsePage(await request(map, options, query, pageSize));
    } catch (error) {
      if (!(mayFallBack && error instanceof RefusedError && error.status === 400)) throw error;
      return yield* listSequentially(map, options, start);
    }
    mayFallBack = false;
    const { records, partition, tag, isTruncated } = page;
    yield records;
    if (partition < PARTITIONS) query = { order: undefined, flags, partition, tag };
    else if (!isTruncated) return;
    else query = { ...query, flags, after: rank(records[records.length - 1], query.order === "value") };
  }
}

/** Reads all partitions once, with the query that is current for each request. */
async function* scan<T>(map: KVMap<T>, options: RangeOptions, query: () => Query): AsyncGenerator<Page, void> {
  for (let partition = 0, tag = 0; partition < PARTITIONS; ) {
    const page = parsePage(await request(map, options, { ...query(), partition, tag }, PAGE));
    ({ partition, tag } = page);
    yield page;
  }
}

/** For nodes before 0.5.0, which list one run of partitions at a time. */
async function* listSequentially<T>(
  map: KVMap<T>,
  options: RangeOptions,
  query: Query,
): AsyncGenerator<StoredRecord[], void> {
  if (query.order === undefined) {
    for await (const { records } of scan(map, options, () => query)) yield records;
    return;
  }
  const byValue = query.order === "value";
  const compare = (a: Ranked, b: Ranked): number =>
    (options.reverse ? -1 : 1) * (a.number - b.number || a.rest - b.rest || a.key.compare(b.key));
  // Each sorted page takes one scan, which merges the first records of all parts.
  let after: Ranked | undefined;
  do {
    let page: Ranked[] = [];
    let before: Ranked | undefined;
    for await (const part of scan(map, options, () => ({ ...query, after, before }))) {
      const records = part.records.map((record) => rank(record, byValue));
      page = page.concat(records).sort(compare);
      // After the last record of a truncated part, others may be missing.
      const last = part.isTruncated ? records.pop() : undefined;
      const complete = last ? page.indexOf(last) + 1 : Infinity;
      if (last || page.length > PAGE) {
        page.length = Math.min(complete, PAGE);
        before = page[page.length - 1];
      }
    }
    yield page;
    after = before;
  } while (after);
}

/** @internal */
export async function* listItems<T>(map: KVMap<T>, options: ListOptions): AsyncGenerator<Item<T>, void> {
  for await (const page of listRecords(map, options, true)) {
    for (const record of page) {
      const key = record.key.toString();
      if (record.value) {
        const value = decodeOrSkip(map.codec, key, record.value, options);
        if (value !== SKIPPED) yield { key, value, revision: record.revision };
        continue;
      }
      // Pages omit large values. The key may be gone by now.
      const { read, timeout, signal } = options;
      const entry = await map.entry(key, { read, timeout, signal }).catch((error) => {
        if (!(error instanceof DecodeError && options.onInvalid)) throw error;
        options.onInvalid(error);
      });
      if (entry) yield { key, value: entry.value, revision: entry.revision };
    }
  }
}
