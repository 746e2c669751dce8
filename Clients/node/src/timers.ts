// The timers as they are when the library is loaded. Tests of applications often replace them with fake ones, with
// which a call would never be sent and never time out.

import * as timers from "node:timers";

export const { clearTimeout, setImmediate, setTimeout } = timers;
