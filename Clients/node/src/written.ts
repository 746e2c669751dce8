import type { NodeID, Nodes } from "./nodes";
import type { Position } from "./operation";
import { PARTITIONS } from "./partitions";

/** A client's last write in each partition. Reads ask for its revision, so the client reads its own writes. */
export class Written {
  /** By partition, the epoch and the offset. */
  private readonly last = new Float64Array(2 * PARTITIONS);
  /** By partition, the id of the node that acknowledged the write. */
  private readonly nodes = new Array<NodeID | undefined>(PARTITIONS).fill(undefined);

  note({ partition, epoch, offset }: Position, node: NodeID | undefined): void {
    const last = this.last;
    if (epoch > last[2 * partition] || (epoch === last[2 * partition] && offset > last[2 * partition + 1])) {
      last[2 * partition] = epoch;
      last[2 * partition + 1] = offset;
      this.nodes[partition] = node;
    }
  }

  /** The revision that `node` must have for a read. An owner that acknowledged the write needs none. */
  minimum(partition: number, node: NodeID | undefined, ring: Nodes): Position | undefined {
    const offset = this.last[2 * partition + 1];
    if (offset === 0 || (this.nodes[partition] === node && ring.ownerOf(partition)?.node === node)) return undefined;
    return { partition, epoch: this.last[2 * partition], offset };
  }
}
