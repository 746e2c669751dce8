import { DecodeError } from "./errors";
import type { KVMap } from "./map";
import { checkText, Code, EMPTY, encodeListing, Operation } from "./operation";
import type { CallOptions, IterationOptions, Revision } from "./options";
import { body, decodeOrSkip, SKIPPED } from "./polling";
import { readRecords, StoredRecord } from "./reply";

/** `timeout` applies to each page. */
export interface ListOptions extends IterationOptions, CallOptions {
  prefix?: string;
  /** Sorts by key, or by numeric value, which omits other values. The default is unsorted. */
  order?: "key" | "value";
  /** Sorts in descending order. */
  reverse?: boolean;
}

export interface Item<T> {
  key: string;
  value: T;
  revision: Revision;
}

const PAGE = 1000;
const PARTITIONS = 1024;
const ORDERS = [undefined, "key", "value"];

/** A record with its sort key: the nearest double, and the rest of an integer that has no exact one. */
interface Ranked extends StoredRecord {
  number: number;
  rest: number;
}

function rank(record: StoredRecord, byValue: boolean): Ranked {
  const digits = byValue ? record.value?.toString().trim() ?? "0" : "0";
  const number = Number(digits);
  const isInexact = !Number.isSafeInteger(number) && Math.abs(number) <= 2 ** 63 && /^[+-]?\d+$/.test(digits);
  return { ...record, number, rest: isInexact ? Number(BigInt(digits) - BigInt(number)) : 0 };
}

function encodeTerms(options: ListOptions, withValues: boolean, after?: Ranked, before?: Ranked): Buffer {
  const terms = Buffer.alloc(40);
  terms[0] = ORDERS.indexOf(options.order);
  terms[1] = (options.reverse ? 1 : 0) | (withValues ? 2 : 0) | (after ? 4 : 0) | (before ? 8 : 0);
  [after, before].forEach((bound, index) => {
    if (!bound) return;
    terms.writeUInt16LE(bound.key.length, 2 + 2 * index);
    terms.writeDoubleLE(bound.number, 8 + 16 * index);
    terms.writeBigInt64LE(BigInt(bound.rest), 16 + 16 * index);
  });
  return Buffer.concat([terms, after?.key ?? EMPTY, before?.key ?? EMPTY]);
}

/** Reads all partitions once, with the terms that are current for each request. */
async function* scan<T>(map: KVMap<T>, options: ListOptions, terms: () => Buffer) {
  const key = `/${checkText(options.prefix ?? "", "prefix")}`;
  for (let partition = 0, tag = 0; partition < PARTITIONS; ) {
    const listing = encodeListing(partition, tag, PAGE, 0xffffffff);
    const make = (): Operation => new Operation(Code.list, map.id, key).withBytes(terms()).with({ listing });
    const page = await map.dispatcher.call(make, body, options);
    [partition, tag] = [page.readUInt16LE(0), page.readUInt32LE(4)];
    yield { records: readRecords(page, 16, page.readUInt32LE(8)), isTruncated: page.readUInt16LE(2) !== 0 };
  }
}

/** @internal Yields pages of records. */
export async function* listRecords<T>(
  map: KVMap<T>,
  options: ListOptions,
  withValues: boolean,
): AsyncGenerator<StoredRecord[], void> {
  if (!ORDERS.includes(options.order)) throw new TypeError('order must be "key" or "value".');
  if (options.order === undefined) {
    if (options.reverse) throw new TypeError("reverse requires an order.");
    for await (const { records } of scan(map, options, () => encodeTerms(options, withValues))) yield records;
    return;
  }
  const byValue = options.order === "value";
  const compare = (a: Ranked, b: Ranked): number =>
    (options.reverse ? -1 : 1) * (a.number - b.number || a.rest - b.rest || a.key.compare(b.key));
  // Each sorted page takes one scan, which merges the first records of all parts.
  let after: Ranked | undefined;
  do {
    let page: Ranked[] = [];
    let before: Ranked | undefined;
    for await (const part of scan(map, options, () => encodeTerms(options, withValues || byValue, after, before))) {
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
      const entry = await map.entry(key, options).catch((error) => {
        if (!(error instanceof DecodeError && options.onInvalid)) throw error;
        options.onInvalid(error);
      });
      if (entry) yield { key, value: entry.value, revision: entry.revision };
    }
  }
}
