// Decides when queued operations are sent. A write to a socket costs as much CPU time as a dozen operations.

import { afterPromiseJobs, setImmediate, setTimeout } from "./timers";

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

  /** Sends the operations at the end of this turn, unless they have to wait. Call it again after each reply. */
  schedule(): void {
    if (this.isScheduled) return;
    const { inFlight, queued } = this.client;
    this.slow = Math.min(this.slow, inFlight);
    const wasDelaying = this.isDelaying;
    this.isDelaying = inFlight - this.slow >= MIN_IN_FLIGHT && queued > 0 && queued < MAX_QUEUED;
    this.isScheduled = !this.isDelaying;
    if (this.isDelaying) {
      if (!wasDelaying) this.timer = this.timer?.refresh() ?? setTimeout(this.onTimer, MAX_DELAY).unref();
    } else if (wasDelaying && inFlight === 0) {
      // The group is complete as soon as the callers have seen these last replies.
      afterPromiseJobs(this.onTurn);
    } else {
      setImmediate(this.onTurn);
    }
  }

  /** Like `schedule`, but cheaper if only the number of new operations has changed. */
  noteQueued(): void {
    if (!this.isDelaying || this.client.queued >= MAX_QUEUED) this.schedule();
  }

  private readonly onTurn = (): void => {
    this.isScheduled = false;
    this.client.flush();
  };

  private readonly onTimer = (): void => {
    if (!this.isDelaying) return;
    this.isDelaying = false;
    this.slow = this.client.inFlight;
    this.client.flush();
  };
}
