import { Position, Writer } from "./operation";
import { Mark, partitionAt } from "./reply";

/** The longest key that a frame can carry has 65,535 bytes; longer ones are refused before they get here. */
const scratch = new Writer(Buffer.allocUnsafeSlow(256 + 3 * 65536));

function partitionOf(mark: Mark, map: string, key: string): number {
  scratch.buffer[0] = mark;
  scratch.end = mark === Mark.none ? 0 : 1;
  scratch.string(map);
  return partitionAt(scratch.view, 0, scratch.end, scratch.string(key));
}

/** A client's last write in each partition. Reads ask for that revision, so any node returns the client's own writes. */
export class Written {
  private readonly last = new Array<Position | undefined>(1024).fill(undefined);
  /** The maps whose mode places their keys differently. A cluster has at most 1024 of them. */
  private readonly marks = new Map<string, Mark>();
  private isEmpty = true;

  note(map: string, key: string, { partition, epoch, offset }: Position): void {
    if (partitionOf(this.markOf(map), map, key) !== partition) {
      const mark = [Mark.atomic, Mark.cache].find((candidate) => partitionOf(candidate, map, key) === partition);
      if (mark === undefined) this.marks.delete(map);
      else this.marks.set(map, mark);
    }
    if (this.markOf(map) === Mark.cache) return;
    this.isEmpty = false;
    const last = (this.last[partition] ??= { partition, epoch, offset });
    if (epoch > last.epoch || (epoch === last.epoch && offset > last.offset)) {
      last.epoch = epoch;
      last.offset = offset;
    }
  }

  /** The revision that a node must have to read this key. */
  minimum(map: string, key: string): Position | undefined {
    const mark = this.markOf(map);
    return this.isEmpty || mark === Mark.cache ? undefined : this.last[partitionOf(mark, map, key)];
  }

  private markOf(map: string): Mark {
    return this.marks.size === 0 ? Mark.none : this.marks.get(map) ?? Mark.none;
  }
}
