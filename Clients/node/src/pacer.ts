// Decides when queued operations are sent. A write to a socket costs as much CPU time as a dozen operations.

import { setImmediate, setTimeout } from "./timers";

/** With fewer operations in flight, nothing is delayed. */
const MIN_IN_FLIGHT = 8;
/** This many operations are sent without waiting for more. */
const MAX_QUEUED = 64;
/** Milliseconds for which operations may wait for others. Timers round down, so one of 1 ms may expire at once. */
const MAX_DELAY = 2;

export interface Paced {
  /** The numbers of ordinary operations that have no reply yet, and of new ones. */
  readonly inFlight: number;
  readonly queued: number;
  flush(): void;
}

/**
 * Lets the calls of one turn of the event loop share their frames. Replies come from several nodes at different times,
 * which would split concurrent callers into ever smaller groups. So new operations wait for those in flight.
 */
export class Pacer {
  isScheduled = false;
  /** Whether operations wait for replies. */
  isDelaying = false;
  private timer: NodeJS.Timeout | undefined;
  /** Operations that were in flight when the timer last expired. They may take long, so nothing waits for them. */
  private slow = 0;

  constructor(private readonly client: Paced) {}

  schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    setImmediate(this.onTurn);
  }

  private readonly onTurn = (): void => {
    this.isScheduled = false;
    const { inFlight, queued } = this.client;
    this.slow = Math.min(this.slow, inFlight);
    const wasDelaying = this.isDelaying;
    this.isDelaying = inFlight - this.slow >= MIN_IN_FLIGHT && queued > 0 && queued < MAX_QUEUED;
    if (!this.isDelaying) this.client.flush();
    else if (!wasDelaying) this.timer = this.timer?.refresh() ?? setTimeout(this.onTimer, MAX_DELAY).unref();
  };

  private readonly onTimer = (): void => {
    if (!this.isDelaying) return;
    this.isDelaying = false;
    this.slow = this.client.inFlight;
    this.client.flush();
  };
}
