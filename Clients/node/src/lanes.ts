import type { Connection } from "./connection";
import { Fifo } from "./fifo";
import { Code, Operation, Traffic } from "./operation";
import { PARTITIONS, Placement } from "./partitions";
import type { Pool } from "./pool";

/** Unfinished ordinary operations per partition: half of a connection's limit, so that a hot key blocks no others. */
const MAX_LOAD = 1024;

/** Routes operations to the owners of their partitions, without reordering those on one key. */
export class Lanes {
  readonly placement = new Placement();
  /** Operations that no longer have to wait. The caller takes them out, and sends them before any new one. */
  ready: Operation[] = [];
  /** By partition, the unfinished operations whose order matters. They all use one connection. */
  private readonly counts = new Uint32Array(PARTITIONS);
  private readonly connections = new Array<Connection | undefined>(PARTITIONS).fill(undefined);
  private readonly loads = new Uint16Array(PARTITIONS);
  private readonly backlogs = new Map<number, Fifo<Operation>>();
  /** By map, the operations that were routed before its mode was known, and the later ones that wait for them. */
  private readonly barriers = new Map<string, { earlier: Set<Operation>; later: Operation[] }>();

  constructor(private readonly pool: Pool) {}

  /** Returns false if the operation has to wait. It then appears in `ready` later. */
  admit(operation: Operation): boolean {
    const { traffic } = operation;
    const barrier = this.barriers.size > 0 && traffic === Traffic.ordinary && this.barriers.get(operation.map);
    if (barrier) {
      barrier.later.push(operation);
      return false;
    }
    const partition = (operation.partition = this.placement.of(operation));
    // Long polls have no order, except for the waiters of a lock.
    if (partition < 0 || (traffic === Traffic.poll && operation.code !== Code.put)) return true;
    if (traffic === Traffic.ordinary && this.loads[partition] >= MAX_LOAD) {
      if (!this.backlogs.has(partition)) this.backlogs.set(partition, new Fifo());
      this.backlogs.get(partition)!.push(operation);
      return false;
    }
    if (this.counts[partition] === 0) this.connections[partition] = undefined;
    this.enter(operation);
    return true;
  }

  /** The connection for an admitted operation. The pool must have a home. */
  route({ partition, isInLane }: Operation): Connection {
    if (partition < 0) return this.pool.home!;
    if (!isInLane) return this.pool.ownerOf(partition);
    const used = this.connections[partition];
    if (used !== undefined && !used.isClosed && !used.health.isCutOff) return used;
    return (this.connections[partition] = this.pool.ownerOf(partition));
  }

  /** Frees the slot of a finished operation. */
  release(operation: Operation): void {
    if (operation.isInLane) {
      const { partition } = operation;
      operation.isInLane = false;
      this.counts[partition]--;
      if (operation.traffic === Traffic.ordinary) {
        this.loads[partition]--;
        if (this.backlogs.size > 0) this.advance(partition);
      }
    }
    const barrier = this.barriers.size > 0 && this.barriers.get(operation.map);
    if (!barrier || !barrier.earlier.delete(operation) || barrier.earlier.size > 0) return;
    this.barriers.delete(operation.map);
    for (const later of barrier.later) if (!later.isDone && this.admit(later)) this.ready.push(later);
  }

  /** Holds back new operations on a map whose keys have moved, until those among `pending` are finished. */
  drain(map: string, pending: Operation[]): void {
    const isEarlier = (operation: Operation): boolean =>
      operation.map === map && operation.partition >= 0 && operation.traffic === Traffic.ordinary && !operation.isDone;
    const earlier = new Set(pending.filter(isEarlier));
    if (earlier.size > 0 && !this.barriers.has(map)) this.barriers.set(map, { earlier, later: [] });
  }

  private enter(operation: Operation): void {
    operation.isInLane = true;
    this.counts[operation.partition]++;
    if (operation.traffic === Traffic.ordinary) this.loads[operation.partition]++;
  }

  private advance(partition: number): void {
    const backlog = this.backlogs.get(partition);
    if (!backlog) return;
    while (backlog.size > 0 && this.loads[partition] < MAX_LOAD) {
      const next = backlog.shift();
      if (next.isDone) continue;
      this.enter(next);
      this.ready.push(next);
    }
    if (backlog.size === 0) this.backlogs.delete(partition);
  }
}
