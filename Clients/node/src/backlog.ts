import { Fifo } from "./fifo";
import { Operation, Traffic } from "./operation";

/** Operations in flight, by `Traffic`. With 8192 in all, a node would stop reading from the connection. */
const MAX_IN_FLIGHT = [2048, 4000, 2048, 64];
/** Nodes of 0.3.0 are only sure to remember 256 results in a partition, so no more replies may be lost at once. */
const MAX_IN_FLIGHT_OLD = [128, 4000, 128, 64];

/** Counts a connection's operations in flight, and keeps those for which it has no capacity. */
export class Backlog {
  /** The operations without a reply, by their `Traffic`. */
  readonly inFlight = [0, 0, 0, 0];
  /** Whether the socket's buffer is full. */
  isCongested = false;
  size = 0;
  private limits = MAX_IN_FLIGHT;
  private readonly queues = MAX_IN_FLIGHT.map(() => new Fifo<Operation>());

  limitForOldNode(): void {
    this.limits = MAX_IN_FLIGHT_OLD;
  }

  /** Returns false if the operation can be sent now. */
  hold(operation: Operation): boolean {
    const { traffic } = operation;
    if (this.hasCapacity(traffic) && (this.size === 0 || this.queues[traffic].size === 0)) return false;
    this.queues[traffic].push(operation);
    this.size++;
    return true;
  }

  /** Returns an operation that can be sent now. Long polls come first, so that writes cannot starve them. */
  take(): Operation | undefined {
    for (let traffic = Traffic.ring; traffic >= Traffic.ordinary; traffic--) {
      if (this.queues[traffic].size === 0 || !this.hasCapacity(traffic)) continue;
      this.size--;
      return this.queues[traffic].shift();
    }
    return undefined;
  }

  takeAll(): Operation[] {
    this.size = 0;
    return this.queues.flatMap((queue) => queue.takeAll());
  }

  private hasCapacity(traffic: Traffic): boolean {
    return !this.isCongested && this.inFlight[traffic] < this.limits[traffic];
  }
}
