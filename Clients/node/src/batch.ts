import { decode } from "./codecs";
import { DecodeError, KVError } from "./errors";
import type { KVMap } from "./map";
import {
  checkOptions, Code, encodeCondition, encodeInteger, Operation, parseRevision, WRITE_OPTIONS,
} from "./operation";
import type { Condition, IncrementOptions, Revision, WriteOptions } from "./options";
import { found } from "./polling";
import { sizeBound, Writer } from "./writer";

/** A step of an atomic batch. */
export type BatchStep<T> = { key: string; if?: Condition } & (
  | { op: "get" | "delete" }
  | { op: "set"; value: T; ttl?: number; renew?: boolean }
  | ({ op: "increment"; by?: number | bigint } & Pick<IncrementOptions, "min" | "max" | "ttl" | "renew">)
);

export interface BatchResult<T> {
  /** Undefined if the key did not exist. */
  revision: Revision | undefined;
  /** The value that a `get` found. If it cannot be decoded, the batch succeeds and this property throws. */
  value?: T;
  /** The result of an `increment`, in the type of its `by`. */
  sum?: number | bigint;
}

/** @internal */
export function incrementOperation(
  map: string,
  key: string,
  by: number | bigint,
  options?: IncrementOptions,
): Operation {
  const operation = new Operation(Code.increment, map, key).withBytes(encodeInteger(by, "by"));
  if (options?.at !== undefined) operation.withPointer(options.at);
  if (typeof by === "bigint") return operation.withOptions(options);
  const { min = Number.MIN_SAFE_INTEGER, max = Number.MAX_SAFE_INTEGER } = options ?? {};
  return operation.withOptions({ ...options, min, max });
}

/** @internal */
export function sumOf(digits: string, by: number | bigint): number | bigint {
  if (typeof by === "bigint") return BigInt(digits);
  if (Number.isSafeInteger(Number(digits))) return Number(digits);
  throw new KVError(`The increment was applied, but the sum ${digits} is not a safe integer. Increment by a bigint.`);
}

function toOperation<T>(map: KVMap<T>, step: BatchStep<T>): Operation {
  switch (step.op) {
    case "get":
    case "delete": {
      checkOptions(step, ["op", "key", "if"], ["value"]);
      const operation = new Operation(step.op === "get" ? Code.get : Code.delete, "", step.key);
      return step.if === undefined ? operation : operation.with({ revision: encodeCondition(step.if) });
    }
    case "set":
      return new Operation(Code.put, "", step.key).withValue(map.codec, step.value).withOptions(step);
    case "increment":
      return incrementOperation("", step.key, step.by ?? 1, step);
    default:
      throw new TypeError("The op of a step must be get, set, delete or increment.");
  }
}

/** @internal */
export async function executeBatch<T>(
  map: KVMap<T>,
  given: readonly BatchStep<T>[],
  options: WriteOptions | undefined,
): Promise<BatchResult<T>[]> {
  checkOptions(options, WRITE_OPTIONS);
  if (given.length === 0) return [];
  // The caller may change its steps before the reply arrives.
  const steps = given.map((step) => map.withCondition(step.key, { ...step }));
  const operations = steps.map((step) => toOperation(map, step));
  if (operations.some(({ key }) => Buffer.byteLength(key) > 0xffff)) throw new RangeError("A key is too long.");
  const writer = new Writer(Buffer.allocUnsafe(operations.reduce((size, operation) => size + sizeBound(operation), 0)));
  for (const operation of operations) writer.operation(operation);
  const batch = new Operation(Code.batch, map.id, "-").withBytes(writer.buffer.subarray(0, writer.end));
  const results: { etag?: string; value?: string; base64?: boolean }[] = await map.dispatcher.call(
    () => batch.withOptions({ concern: options?.concern }),
    (reply) => JSON.parse(found(reply).text()),
    options,
  );
  return results.map(({ etag: revision, value, base64 }, index) => {
    const step = steps[index];
    if (revision && step.op !== "get") map.dispatcher.noteWrite(map.id, step.key, parseRevision(revision));
    if (value === undefined) return { revision };
    if (step.op === "increment") return withField({ revision }, "sum", () => sumOf(value, step.by ?? 1));
    const data = Buffer.from(value, base64 ? "base64" : "utf8");
    return withField({ revision }, "value", () => decode(map.codec, step.key, data), data);
  });
}

/** The batch is applied, so a failure of `compute` is only thrown when the field is read. */
function withField<T>(result: BatchResult<T>, name: string, compute: () => unknown, data?: Buffer): BatchResult<T> {
  try {
    return Object.assign(result, { [name]: compute() });
  } catch (error) {
    const failure = error instanceof DecodeError ? error.afterWrite(data!) : error;
    const get = (): never => {
      throw failure;
    };
    return Object.defineProperty(result, name, { get });
  }
}
