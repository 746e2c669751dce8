// Appends to values without destroying JSON.

import { bytes, Codec, json, text } from "./codecs";
import { ConditionFailedError, RefusedError } from "./errors";
import type { KVMap } from "./map";
import { Code, LINEARIZABLE, Operation } from "./operation";
import type { Revision, SetOptions } from "./options";
import { found } from "./polling";
import type { Reply } from "./reply";

interface StoredJSON {
  source: string;
  revision: Revision;
}

const QUOTE = 0x22;

/** The Python library labels JSON strings as plain text. */
const isQuoted = ({ buffer, start, end }: Reply): boolean => buffer[start] === QUOTE && buffer[end - 1] === QUOTE;

const toJSON = (reply: Reply): StoredJSON | undefined =>
  reply.isRecord && (reply.isJSON || isQuoted(reply)) ? { source: reply.text(), revision: reply.revision } : undefined;

function isValid(source: string): boolean {
  try {
    JSON.parse(source);
    return true;
  } catch {
    return false;
  }
}

/** @internal A JSON map reads the value first, since bytes after a JSON value would make it unreadable. */
export async function append<T>(
  map: KVMap<T>, key: string, suffix: string | Uint8Array, options: SetOptions | undefined,
): Promise<Revision> {
  const write = (operation: Operation): Promise<Revision> =>
    map.dispatcher.call(() => operation, (reply) => found(reply).revision, options);
  const codec: Codec<string | Uint8Array> = typeof suffix === "string" ? text : bytes;
  const plain = new Operation(Code.append, map.id, key).withValue(codec, suffix).withOptions(options);
  while (map.codec === json) {
    const read = (): Operation => new Operation(Code.get, map.id, key).with({ read: LINEARIZABLE });
    const stored = await map.dispatcher.call(read, toJSON, options);
    if (!stored || !isValid(stored.source) || isValid(stored.source + plain.value)) break;
    const value: unknown = JSON.parse(stored.source);
    if (typeof value !== "string" || typeof suffix !== "string") {
      throw new RefusedError(409, 'Appending would make the JSON value invalid. For an array, use setAt with "/-".');
    }
    if (![undefined, "present", stored.revision].includes(options?.if)) {
      throw new ConditionFailedError("The key has another revision.");
    }
    const settings = { renew: options?.ttl !== undefined, ...options, if: stored.revision };
    try {
      return await write(new Operation(Code.put, map.id, key).withValue(json, value + suffix).withOptions(settings));
    } catch (error) {
      if (!(error instanceof ConditionFailedError)) throw error;
    }
  }
  return write(plain);
}
