// Finds nodes that still respond, but are cut off from their cluster. Long polls and waiting writes would not show it.

import { performance } from "node:perf_hooks";
import type { Connection } from "./connection";
import type { Nodes } from "./nodes";
import { Code, Operation } from "./operation";
import { Placement } from "./partitions";
import type { Reply } from "./reply";

/** Milliseconds between two probes, and that a node may take for one. */
const MIN_INTERVAL = 200;
const PROBE_TIMEOUT = 1000;
const placement = new Placement();

/** What is known about the node behind a connection. Times are by `performance.now()`. */
export class Health {
  /** Ticks with pending operations since the node last served a key. */
  quietTicks = 0;
  isCutOff = false;
  /** When the node was first and last found to be cut off. */
  cutOffSince = 0;
  cutOffAt = 0;
  /** When the last successful probe was sent; -1 if there was none. */
  confirmedAt = -1;
  private probedAt = -Infinity;
  private isProbing = false;

  /** Reads a key of the node's own, whose reply says if the node is cut off. `name` is one that the token permits. */
  probe(connection: Connection, name: string, nodes: Nodes): void {
    const now = performance.now();
    if (this.isProbing || now < this.probedAt + MIN_INTERVAL) return;
    [this.isProbing, this.probedAt, this.quietTicks] = [true, now, 0];
    // The map itself may have a mode or a read level that makes its reads depend on other nodes.
    const map = `${name || "default"}.probe`.slice(0, 200);
    let key = 0;
    while (key < 200 && nodes.ownerOf(placement.ofKey(map, `${key}`))?.node !== connection.node) key++;
    connection.add(new Operation(Code.get, map, `${key}`).with({ wait: PROBE_TIMEOUT }));
    connection.flush();
  }

  onProbeReply({ isCutOff, status }: Reply): void {
    this.isProbing = false;
    if (isCutOff || status === 503 || status === 504) return this.noteCutOff();
    [this.isCutOff, this.confirmedAt] = [false, this.probedAt];
  }

  noteCutOff(): void {
    this.cutOffAt = performance.now();
    if (!this.isCutOff) this.cutOffSince = this.cutOffAt;
    this.isCutOff = true;
  }
}
