// The timers as they are when the library is loaded. Tests of applications often replace them with fake ones, with
// which a call would never be sent and never time out.

import * as timers from "node:timers";

export const { clearTimeout, setImmediate, setTimeout } = timers;
const { nextTick } = process;
const resolved = Promise.resolve();

/** Calls `action` once all promise jobs have run, including those that they cause. */
export function afterPromiseJobs(action: () => void): void {
  void resolved.then(() => nextTick(action));
}
