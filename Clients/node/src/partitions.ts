// Where keys are placed: "The ring" in Frames.md specifies the rules. A wrong guess only costs a relay.

import { Code, Operation } from "./operation";
import { Writer } from "./writer";
import { digest, xxh3 } from "./xxh3";

export const PARTITIONS = 1024;

/** The byte before the name of a map with a mode. For logs, it stands in for that name. */
const enum Mark { none = 0, cache = 1, log = 2, atomic = 4 }

/** Longer keys are hashed in part, and then refused. */
const scratch = new Writer(Buffer.allocUnsafeSlow(256 + 0xffff));

/** The partition of a key that follows its map's name, including any mark, at `at`. */
export function partitionAt(view: DataView, at: number, mapLength: number, keyLength: number): number {
  const isAtomic = mapLength > 0 && view.getUint8(at) === Mark.atomic;
  xxh3(view, at, isAtomic ? mapLength : mapLength + keyLength, 0, mapLength);
  return digest[1] >>> 22;
}

function hash(mark: Mark, map: string, key: string): number {
  scratch.buffer[0] = mark;
  scratch.end = mark === Mark.none ? 0 : 1;
  scratch.string(map);
  return partitionAt(scratch.view, 0, scratch.end, scratch.string(key));
}

/** Computes partitions, with the modes of maps as replies have shown them. */
export class Placement {
  /** The maps whose mode places their keys differently. */
  private readonly marks = new Map<string, Mark>();

  ofKey(map: string, key: string): number {
    return hash(this.markOf(map), map, key);
  }

  /** Returns -1 if the operation concerns no single partition. */
  of(operation: Operation): number {
    const { code, map, key } = operation;
    if (operation.isOnKey) return this.ofKey(map, key);
    if (operation.isOnLog) return hash(Mark.log, "", key);
    if (code === Code.batch) return hash(Mark.atomic, map, key);
    if (code === Code.readChanges) return operation.conditions!.listing!.readUInt16LE(0);
    return code === Code.finishJob ? operation.conditions!.ticket!.readUInt16LE(0) % PARTITIONS : -1;
  }

  isCache(map: string): boolean {
    return this.markOf(map) === Mark.cache;
  }

  /** Infers a map's mode from the partition of one of its keys. Returns true if the map's keys have moved. */
  learn(map: string, key: string, partition: number): boolean {
    if (this.ofKey(map, key) === partition) return false;
    const mark = [Mark.none, Mark.atomic, Mark.cache].find((candidate) => hash(candidate, map, key) === partition);
    if (mark === undefined) return false;
    if (mark === Mark.none) this.marks.delete(map);
    else this.marks.set(map, mark);
    return true;
  }

  private markOf(map: string): Mark {
    return this.marks.size === 0 ? Mark.none : this.marks.get(map) ?? Mark.none;
  }
}
