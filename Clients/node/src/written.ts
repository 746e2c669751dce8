import type { Nodes } from "./nodes";
import { Position, Writer } from "./operation";
import { Mark, partitionAt } from "./reply";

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
  private readonly nodes = new Array<string | undefined>(1024).fill(undefined);
  /** The maps whose mode places their keys differently. A cluster has at most 1024 of them. */
  private readonly marks = new Map<string, Mark>();
  private isEmpty = true;
  /** The node that acknowledged all writes, if there is one. */
  private onlyNode: string | undefined;

  /** Infers a map's mode from the partition in which a key was written. */
  learnMode(map: string, key: string, partition: number): void {
    if (partitionOf(this.markOf(map), map, key) === partition) return;
    const mark = [Mark.atomic, Mark.cache].find((candidate) => partitionOf(candidate, map, key) === partition);
    if (mark === undefined) this.marks.delete(map);
    else this.marks.set(map, mark);
  }

  note(map: string, { partition, epoch, offset }: Position, node: string): void {
    if (this.markOf(map) === Mark.cache) return;
    this.onlyNode = this.isEmpty || this.onlyNode === node ? node : undefined;
    this.isEmpty = false;
    const last = this.last;
    if (epoch > last[2 * partition] || (epoch === last[2 * partition] && offset > last[2 * partition + 1])) {
      last[2 * partition] = epoch;
      last[2 * partition + 1] = offset;
      this.nodes[partition] = node;
    }
  }

  /** The revision that `node` must have to read this key. An owner that acknowledged the write needs none. */
  minimum(map: string, key: string, node: string, ring: Nodes): Position | undefined {
    const mark = this.markOf(map);
    if (this.isEmpty || mark === Mark.cache || (this.onlyNode === node && ring.ownsAll(node))) return undefined;
    const partition = partitionOf(mark, map, key);
    const writer = this.nodes[partition];
    if (writer === undefined || (writer === node && ring.owns(node, partition))) return undefined;
    return { partition, epoch: this.last[2 * partition], offset: this.last[2 * partition + 1] };
  }

  private markOf(map: string): Mark {
    return this.marks.size === 0 ? Mark.none : this.marks.get(map) ?? Mark.none;
  }
}
