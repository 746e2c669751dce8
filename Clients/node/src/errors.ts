/** What went wrong. These are the codes of the HTTP API, and three that only the client has. They never change. */
export type ErrorCode =
  | "invalid" | "unauthenticated" | "forbidden" | "not-found" | "conflict" | "condition-failed" | "too-large"
  | "key-reused" | "too-many-requests" | "unavailable" | "unknown-outcome" | "out-of-memory" | "error"
  | "lapsed" | "upgrade-required" | "stale-ticket" | "results-full" | "acknowledged"
  | "partial" | "undecodable" | "lock-lost";

const CODES: Record<number, ErrorCode | undefined> = {
  400: "invalid", 401: "unauthenticated", 403: "forbidden", 404: "not-found", 409: "conflict", 412: "condition-failed",
  413: "too-large", 414: "too-large", 422: "key-reused", 429: "too-many-requests", 431: "too-large",
  503: "unavailable", 504: "unknown-outcome", 507: "out-of-memory",
};
/** By their numbers in frames. */
const CAUSES = [undefined, "lapsed", "upgrade-required", "stale-ticket", "results-full", "acknowledged"] as const;

export interface KVErrorOptions {
  cause?: unknown;
  code?: ErrorCode;
}

/** The base class of kvd's errors. Invalid arguments cause a `TypeError` or `RangeError` instead. */
export class KVError extends Error {
  readonly code: ErrorCode;

  constructor(message: string, options?: KVErrorOptions) {
    super(message, options);
    this.name = new.target.name;
    this.code = options?.code ?? "error";
  }
}

/** The operation was rejected, and nothing was changed. A handler throws it to reject a request. */
export class RefusedError extends KVError {
  /** @param status The status that the HTTP API uses for this error, such as 409 or 507. */
  constructor(readonly status: number, message: string, code?: ErrorCode) {
    super(message, { code: code ?? CODES[status] });
  }
}

/** A condition of the operation did not hold (412), and nothing was changed. */
export class ConditionFailedError extends RefusedError {
  constructor(message: string) {
    super(412, message);
  }
}

/** No node executed the operation in time, and nothing was changed. It is safe to retry. */
export class UnavailableError extends KVError {
  constructor(message: string, options?: KVErrorOptions) {
    super(message, { ...options, code: options?.code ?? "unavailable" });
  }
}

/** No reply arrived in time. The write may have been applied, or may still be. */
export class UnknownOutcomeError extends KVError {
  constructor(message: string, options?: KVErrorOptions) {
    super(message, { ...options, code: options?.code ?? "unknown-outcome" });
  }
}

/** Some keys of `setMany` or `deleteMany` failed. All other keys were written. */
export class PartialError extends KVError {
  /** @param errors The error of each key that failed. */
  constructor(readonly errors: ReadonlyMap<string, Error>) {
    super(`${errors.size} of the keys failed. The first error: ${errors.values().next().value.message}`, {
      code: "partial",
    });
  }
}

/** A stored value does not have the format that the codec expects. */
export class DecodeError extends KVError {
  /** Whether the value is the result of a write, which was applied. `data` then has its bytes. */
  isApplied = false;
  data: Buffer | undefined;

  /** @param key The value's key, or the position of a message. */
  constructor(readonly key: string, cause: unknown) {
    super(`Cannot decode the value of ${JSON.stringify(key)}: ${describe(cause)}`, { cause, code: "undecodable" });
  }

  /** @internal */
  afterWrite(data: Buffer): this {
    this.message = `The write was applied. ${this.message}`;
    // A logged error must not show the value.
    Object.defineProperty(this, "data", { value: data, enumerable: false });
    this.isApplied = true;
    return this;
  }
}

/** @internal `message` is only for nodes before 0.5.0, which send no number. */
export function causeOf(number: number, message: string): ErrorCode | undefined {
  return number === 0 && message.startsWith("An earlier attempt applied") ? "lapsed" : CAUSES[number];
}

/** @internal */
export function refusal(status: number, message: string, code?: ErrorCode): KVError {
  if (status !== 412) return new RefusedError(status, message, code);
  const cause = new ConditionFailedError(message);
  if (code !== "lapsed") return cause;
  const reason = "The write was applied, but its result is unknown: the key has expired or changed.";
  return new UnknownOutcomeError(reason, { cause, code });
}

/** @internal Replaces the stack of an error from a socket's callback with the current asynchronous one. */
export function withCallerStack(error: Error): Error {
  Error.captureStackTrace(error, withCallerStack);
  return error;
}

/** @internal Returns false if a condition failed, or if the write was applied but is no longer in effect. */
export function falseIfConflict(error: unknown): false {
  const cause = error instanceof UnknownOutcomeError ? error.cause : error;
  if (cause instanceof ConditionFailedError) return false;
  throw error;
}

/** @internal The message of anything that was thrown. Errors of dual-stack connections only have a code. */
export function describe(error: unknown): string {
  return error instanceof Error ? error.message || String((error as NodeJS.ErrnoException).code) : String(error);
}
