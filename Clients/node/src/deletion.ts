import { UnavailableError, UnknownOutcomeError } from "./errors";
import type { KVMap } from "./map";
import { checkOptions, Code, Operation, WRITE_OPTIONS } from "./operation";
import type { WriteOptions } from "./options";
import { found } from "./polling";
import type { Reply } from "./reply";

interface DeletionResult {
  deleted: number;
  next: string | null;
}

const toResult = (reply: Reply): DeletionResult => JSON.parse(found(reply).text());

/** @internal `selector` is `/` and a prefix, or `*` for the whole map. Each request deletes up to 10,000 keys. */
export async function deleteKeys<T>(map: KVMap<T>, selector: string, options?: WriteOptions): Promise<number> {
  checkOptions(options, WRITE_OPTIONS);
  let [total, cursor] = [0, ""];
  const make = (): Operation =>
    new Operation(Code.deleteKeys, map.id, selector).withBytes(Buffer.from(cursor)).withOptions(options);
  try {
    for (;;) {
      const { deleted, next } = await map.dispatcher.call(make, toResult, options);
      total += deleted;
      if (next === null) return total;
      cursor = next;
    }
  } catch (cause) {
    if (total === 0 || !(cause instanceof UnavailableError)) throw cause;
    throw new UnknownOutcomeError(`Stopped after deleting ${total} of the keys. ${cause.message}`, { cause });
  }
}
