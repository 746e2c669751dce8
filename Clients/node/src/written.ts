import type { Nodes } from "./nodes";
import { Code, Operation, Position, Writer } from "./operation";
import { Mark, partitionAt } from "./reply";
import { UNKNOWN_PARTITION } from "./window";

/** Beyond this many maps, their modes are learned anew. */
const MAX_KNOWN_MAPS = 4096;
/** A frame carries keys of up to 65,535 bytes. Longer ones are refused before they get here. */
const scratch = new Writer(Buffer.allocUnsafeSlow(256 + 0xffff));

function partitionOf(mark: Mark, map: string, key: string): number {
  scratch.buffer[0] = mark;
  scratch.end = mark === Mark.none ? 0 : 1;
  scratch.string(map);
  return partitionAt(scratch.view, 0, scratch.end, scratch.string(key));
}

/** A client's last write in each partition. Reads ask for its revision, so the client reads its own writes. */
export class Written {
  /** By partition, the epoch and the offset. */
  private readonly last = new Float64Array(2 * 1024);
  /** By partition, the id of the node that acknowledged the write. */
  private readonly nodes = new Array<string>(1024).fill("");
  /** The maps whose mode places their keys differently. A cluster has at most 1024 of them. */
  private readonly marks = new Map<string, Mark>();
  private readonly knownMaps = new Set<string>();
  private isEmpty = true;
  /** The node that acknowledged all writes, if there is one. */
  private onlyNode: string | undefined;

  /** Infers a map's mode from the partition in which a key was written. Returns true for a new map. */
  learnMode(map: string, key: string, partition: number): boolean {
    if (partitionOf(this.markOf(map), map, key) !== partition) {
      const mark = [Mark.atomic, Mark.cache].find((candidate) => partitionOf(candidate, map, key) === partition);
      if (mark === undefined) this.marks.delete(map);
      else this.marks.set(map, mark);
    }
    if (this.knownMaps.has(map)) return false;
    if (this.knownMaps.size >= MAX_KNOWN_MAPS) this.knownMaps.clear();
    this.knownMaps.add(map);
    return true;
  }

  /** Undefined if the operation concerns no single partition. */
  partitionOf({ code, map, key, isOnKey }: Operation): number | undefined {
    if (code === Code.appendMessage) return partitionOf(Mark.log, "", key);
    if (code === Code.batch) return partitionOf(Mark.atomic, map, key);
    if (!isOnKey) return undefined;
    if (!this.knownMaps.has(map)) return UNKNOWN_PARTITION + partitionOf(Mark.atomic, map, key);
    return partitionOf(this.markOf(map), map, key);
  }

  note(map: string, { partition, epoch, offset }: Position, node: string): void {
    if (this.markOf(map) === Mark.cache) return;
    if (this.onlyNode !== node) {
      if (this.isEmpty) this.nodes.fill(node);
      this.onlyNode = this.isEmpty ? node : undefined;
      this.isEmpty = false;
    }
    const last = this.last;
    if (epoch > last[2 * partition] || (epoch === last[2 * partition] && offset > last[2 * partition + 1])) {
      last[2 * partition] = epoch;
      last[2 * partition + 1] = offset;
      if (this.onlyNode === undefined) this.nodes[partition] = node;
    }
  }

  /** The revision that `node` must have to read this key. An owner that acknowledged the write needs none. */
  minimum(map: string, key: string, node: string, ring: Nodes): Position | undefined {
    const mark = this.markOf(map);
    if (this.isEmpty || mark === Mark.cache || (this.onlyNode === node && ring.ownsAll(node))) return undefined;
    const partition = partitionOf(mark, map, key);
    const offset = this.last[2 * partition + 1];
    if (offset === 0 || (this.nodes[partition] === node && ring.owns(node, partition))) return undefined;
    return { partition, epoch: this.last[2 * partition], offset };
  }

  private markOf(map: string): Mark {
    return this.marks.size === 0 ? Mark.none : this.marks.get(map) ?? Mark.none;
  }
}
