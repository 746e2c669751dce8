// Helpers for operations that are repeated until their caller stops them.

import { setMaxListeners } from "node:events";
import { performance } from "node:perf_hooks";
import type { DispatchOptions } from "./calls";
import { Codec, decode } from "./codecs";
import type { Dispatcher } from "./dispatcher";
import { DecodeError, refusal, UnavailableError } from "./errors";
import type { Operation } from "./operation";
import type { IterationOptions } from "./options";
import type { Reply } from "./reply";
import { clearTimeout, setTimeout } from "./timers";

/** A copy of the reply's body. Throws for 404. */
export function body(reply: Reply): Buffer {
  return found(reply).copy();
}

export function found(reply: Reply): Reply {
  if (reply.status === 404) throw refusal(404, reply.text());
  return reply;
}

export interface Page {
  data: Buffer;
  /** The id of the cluster that sent it. */
  cluster: string;
}

/** Executes a long poll. Returns the error if no node was available, or the client was closed. */
export async function poll(
  dispatcher: Dispatcher,
  operation: Operation,
  options: DispatchOptions,
): Promise<Page | UnavailableError> {
  const timeout = (operation.conditions?.wait ?? 0) + dispatcher.timeout;
  const toPage = (reply: Reply): Page => ({ data: body(reply), cluster: dispatcher.nodes.cluster });
  try {
    return await dispatcher.call(() => operation, toPage, { ...options, timeout });
  } catch (error) {
    if (!(error instanceof UnavailableError) || error === options.signal?.reason) throw error;
    // Some of these errors come at once.
    if (!dispatcher.isClosed) await pause(100, options);
    return error;
  }
}

/** Returns when a wait that starts now ends. It may be `Infinity`. */
export function endOfWait(wait: number): number {
  if (typeof wait === "number" && wait >= 0) return performance.now() + wait;
  throw new RangeError(`wait must be a number of milliseconds, but is ${wait}.`);
}

/** Resolves after a time, or as soon as the signal is aborted. */
export function pause(milliseconds: number, { signal, isBackground }: DispatchOptions): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal?.aborted ? 0 : milliseconds);
    if (isBackground) timer.unref();
    signal?.addEventListener("abort", end);
  });
}

/** A controller for a signal that any number of polls may listen to. */
export function sharedController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

export const SKIPPED = Symbol("skipped");

/** Decodes a value for a loop, which may want to skip invalid values. */
export function decodeOrSkip<T>(
  codec: Codec<T>,
  key: string,
  data: Buffer,
  options: IterationOptions,
): T | typeof SKIPPED {
  try {
    return decode(codec, key, data);
  } catch (error) {
    if (!options.onInvalid) throw error;
    options.onInvalid(error as DecodeError);
    return SKIPPED;
  }
}

/** Runs the user's code so that its exception is uncaught as usual, but leaves the library's state intact. */
export function isolated(action: () => void): void {
  try {
    action();
  } catch (error) {
    process.nextTick(() => {
      throw error;
    });
  }
}
