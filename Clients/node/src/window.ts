import { Operation, Traffic } from "./operation";

// A node is only sure to remember the last 256 idempotency keys of a partition. If more writes to a partition had lost
// their replies, the retries would be applied twice. These limits add up to that number.
/** Writes that are sent without looking at their partition, which saves hashing their keys. */
const MAX_UNSORTED = 128;
/** Further writes per partition, and as many requests for workers, which may wait for long. */
const MAX_PER_LANE = 64;

/** The lane of an operation that has no slot, and of one among the unsorted writes. */
const NO_LANE = -1;
const UNSORTED = -2;
/** From here on, numbers stand for maps whose mode is not known yet, so that all their keys may share a partition. */
export const UNKNOWN_PARTITION = 1024;
const LANES = 2 * 2048;

/** Bounds the unfinished writes per partition. Operations that have to wait keep their order, and delay no others. */
export class WriteWindow {
  /** Operations that no longer have to wait. The caller takes them out, and sends them before any other. */
  readonly ready: Operation[] = [];
  private unsorted = 0;
  private readonly counts = new Uint16Array(LANES);
  private readonly backlogs = new Map<number, { operations: Operation[]; start: number }>();

  /** @param partitionOf Returns undefined for an operation that concerns no single partition. */
  constructor(private readonly partitionOf: (operation: Operation) => number | undefined) {}

  /** Returns false if the operation has to wait. It then appears in `ready` later. */
  admit(operation: Operation): boolean {
    if (operation.lane !== NO_LANE) return true;
    // With slots, waiting writes could block the release or the append that they wait for.
    if (operation.conditions?.waitsUntil !== undefined) return true;
    if (this.backlogs.size === 0) {
      if (operation.sequence === 0) return true;
      if (this.unsorted < MAX_UNSORTED) {
        this.unsorted++;
        operation.lane = UNSORTED;
        return true;
      }
    }
    const partition = this.partitionOf(operation);
    if (partition === undefined) return true;
    const lane = 2 * partition + (operation.traffic === Traffic.send ? 1 : 0);
    const backlog = this.backlogs.get(lane);
    if (backlog) backlog.operations.push(operation);
    else if (this.take(lane, operation)) return true;
    else this.backlogs.set(lane, { operations: [operation], start: 0 });
    return false;
  }

  /** Frees the slot of a finished operation. */
  release(operation: Operation): void {
    const lane = operation.lane;
    operation.lane = NO_LANE;
    if (lane === UNSORTED) this.unsorted--;
    if (lane < 0) return;
    this.counts[lane]--;
    const backlog = this.backlogs.get(lane);
    if (!backlog) return;
    const { operations } = backlog;
    for (; backlog.start < operations.length; backlog.start++) {
      const next = operations[backlog.start];
      if (next.isDone) continue;
      if (!this.take(lane, next)) break;
      this.ready.push(next);
    }
    if (2 * backlog.start >= operations.length) {
      operations.splice(0, backlog.start);
      backlog.start = 0;
    }
    if (operations.length === 0) this.backlogs.delete(lane);
  }

  /** Removes the operations whose partition was unknown, so that they can be admitted again. */
  takeUnknown(): Operation[] {
    return [...this.backlogs].flatMap(([lane, { operations, start }]) => {
      if (lane < 2 * UNKNOWN_PARTITION) return [];
      this.backlogs.delete(lane);
      return operations.slice(start);
    });
  }

  private take(lane: number, operation: Operation): boolean {
    if (operation.sequence === 0) return true;
    if (this.counts[lane] >= MAX_PER_LANE) return false;
    this.counts[lane]++;
    operation.lane = lane;
    return true;
  }
}
