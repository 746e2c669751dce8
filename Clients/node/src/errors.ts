/** The base class of kvd's errors. Invalid arguments cause a `TypeError` or `RangeError` instead. */
export class KVError extends Error {
  constructor(message: string, options?: { cause?: unknown }) {
    super(message, options);
    this.name = new.target.name;
  }
}

/** The operation was rejected, and nothing was changed. A handler throws it to reject a request. */
export class RefusedError extends KVError {
  /** @param status The status that the HTTP API uses for this error, such as 409 or 507. */
  constructor(readonly status: number, message: string) {
    super(message);
  }
}

/** A condition of the operation did not hold (412), and nothing was changed. */
export class ConditionFailedError extends RefusedError {
  constructor(message: string) {
    super(412, message);
  }
}

/** No node executed the operation in time, and nothing was changed. It is safe to retry. */
export class UnavailableError extends KVError {}

/** No reply arrived in time. The write may have been applied, or may still be. */
export class UnknownOutcomeError extends KVError {}

/** Some keys of `setMany` or `deleteMany` failed. All other keys were written. */
export class PartialError extends KVError {
  /** @param errors The error of each key that failed. */
  constructor(readonly errors: ReadonlyMap<string, Error>) {
    super(`${errors.size} of the keys failed. The first error: ${errors.values().next().value.message}`);
  }
}

/** A stored value does not have the format that the codec expects. */
export class DecodeError extends KVError {
  /** @param key The value's key, or the position of a message. */
  constructor(readonly key: string, cause: unknown) {
    super(`Cannot decode the value of ${JSON.stringify(key)}: ${describe(cause)}`, { cause });
  }
}

/** @internal */
export function refusal(status: number, message: string): KVError {
  if (status !== 412) return new RefusedError(status, message);
  const cause = new ConditionFailedError(message);
  // Only the message distinguishes this from a condition that failed.
  if (!message.startsWith("An earlier attempt applied")) return cause;
  const reason = "The write was applied, but its result is unknown: the key has expired or changed.";
  return new UnknownOutcomeError(reason, { cause });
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
