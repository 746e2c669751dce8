// Positions in the changes of a map, and their text form.

import { createHash } from "node:crypto";
import { PARTITIONS } from "./partitions";

export interface FeedPosition {
  /** The id of the cluster and the mode of the map, for which the offsets are valid; empty and 0 if unknown. */
  cluster: string;
  mode: number;
  /** By partition, the last record that is known. */
  offsets: number[];
}

/** The version of the format, the mode, 4 bytes of the scope's hash, and the cluster. Varints of the offsets follow. */
const HEAD = 22;
const FORMAT = 1;

function hashOf(scope: string): Buffer {
  return createHash("sha256").update(scope).digest().subarray(0, 4);
}

/** @param scope The map and the prefix, since a cursor says nothing about other keys. */
export function encodeCursor({ cluster, mode, offsets }: FeedPosition, scope: string): string {
  const bytes = [FORMAT, mode, ...hashOf(scope), ...Buffer.from(cluster, "hex")];
  for (let offset of offsets) {
    for (; offset >= 128; offset = Math.floor(offset / 128)) bytes.push(128 + (offset % 128));
    bytes.push(offset);
  }
  return Buffer.from(bytes).toString("base64url");
}

export function decodeCursor(cursor: string, scope: string): FeedPosition {
  const bytes = Buffer.from(typeof cursor === "string" ? cursor : "", "base64url");
  const offsets: number[] = [];
  let [offset, scale] = [0, 1];
  for (const byte of bytes.subarray(HEAD)) {
    offset += (byte % 128) * scale;
    scale *= 128;
    if (byte >= 128) continue;
    offsets.push(offset);
    [offset, scale] = [0, 1];
  }
  if (bytes[0] !== FORMAT || offsets.length !== PARTITIONS || scale !== 1 || !offsets.every((each) => each < 2 ** 48)) {
    throw new TypeError('from must be "now", or the cursor of a change.');
  }
  if (!hashOf(scope).equals(bytes.subarray(2, 6))) throw new TypeError("The cursor belongs to another map or prefix.");
  return { cluster: bytes.toString("hex", 6, HEAD), mode: bytes[1], offsets };
}
