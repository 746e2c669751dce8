import { UnavailableError, UnknownOutcomeError } from "./errors";
import { Code } from "./operation";

/** How a call ended. `refused` includes values that cannot be decoded. */
export type Outcome = "done" | "refused" | "unavailable" | "unknown" | "cancelled";

/** A finished request to the cluster. A call with many keys is one, and long polls are not reported. */
export interface CallEvent {
  /** Such as `get`, `set` or `increment`. */
  operation: string;
  outcome: Outcome;
  /** In milliseconds, including retries. */
  duration: number;
}

export interface ClientMetrics {
  /** The finished calls, by outcome. */
  calls: Record<Outcome, number>;
  /** Including the long polls of loops, replicas and workers. */
  pendingCalls: number;
  /** How many operations were sent again. */
  retries: number;
  /** Open connections to nodes. */
  connections: number;
}

const NAMES: Record<Code, string> = {
  [Code.get]: "get", [Code.put]: "set", [Code.delete]: "delete", [Code.increment]: "increment",
  [Code.append]: "append", [Code.getAt]: "getAt", [Code.setAt]: "setAt", [Code.deleteAt]: "deleteAt",
  [Code.merge]: "merge", [Code.patch]: "patch", [Code.appendMessage]: "appendMessage",
  [Code.readMessages]: "readMessages", [Code.configureLog]: "configureLog", [Code.readChanges]: "readChanges",
  [Code.batch]: "batch", [Code.list]: "list", [Code.touch]: "touch", [Code.ring]: "ping", [Code.send]: "send",
  [Code.takeJob]: "takeJob", [Code.finishJob]: "finishJob", [Code.settings]: "settings", [Code.configure]: "configure",
  [Code.deleteKeys]: "deleteKeys", [Code.takeMessages]: "takeMessages", [Code.updateMessages]: "updateMessages",
  [Code.readGroups]: "readQueue", [Code.setGroup]: "configureQueue",
};

/** @internal */
export function nameOf(code: Code): string {
  return NAMES[code];
}

/** @internal */
export function outcomeOf(error: Error | undefined): Outcome {
  if (error === undefined) return "done";
  if (error instanceof UnavailableError) return "unavailable";
  return error instanceof UnknownOutcomeError ? "unknown" : "refused";
}
