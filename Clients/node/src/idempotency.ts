// Idempotency keys. "Session keys" in docs/guarantees.md specifies their format.

import { randomBytes } from "node:crypto";
import type { Operation } from "./operation";

/** What makes it safe to retry an operation. */
export const enum Protection {
  /** It is a read, or a write that can be repeated. */
  unneeded,
  sessionKey,
  /** For writes that wait, which would hold back the floor of a session. */
  ordinaryKey,
  /** It must not be retried once it may have been applied. */
  none,
}

/** A session takes no more writes while its floor lags this far, since nodes keep all results above the floor. */
const MAX_LAG = 8192;
/** If this many spare sessions are in use, further writes get ordinary keys. */
const MAX_SPARES = 256;

function prefix(length: number, text: string): DataView {
  const bytes = Buffer.from(`${String.fromCharCode(length)}\0${text}`);
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

const ORDINARY = prefix(22, randomBytes(12).toString("base64url"));
let lastOrdinary = 0;

/** Returns the number for a new ordinary key. */
export function nextSequence(): number {
  return ++lastOrdinary;
}

export class Session {
  readonly prefix = prefix(32, `kvd~${randomBytes(9).toString("base64url")}`);
  next = 1;
  /** The lowest sequence number that is not finished. */
  floor = 1;
  /** By sequence number modulo `MAX_LAG`. */
  readonly isPending = new Uint8Array(MAX_LAG);
  /** Of a spare session, the scope of all its unfinished writes. */
  scope = "";

  get isBlocked(): boolean {
    return this.next - this.floor >= MAX_LAG;
  }
}

/** Writes with the same map or log and the same concern usually hang together. */
function scopeOf({ isOnLog, map, key, conditions }: Operation): string {
  return `${map}/${isOnLog ? key : ""}/${conditions?.concern}/${conditions?.sync}`;
}

/**
 * Numbers a client's writes, and acknowledges those that are finished.
 *
 * All writes share one session, unless a hanging write blocks it. Each scope then uses a spare session of its own,
 * so that further hanging writes do not hold back the results of the others.
 */
export class Sessions {
  private readonly shared = new Session();
  private readonly spares: Session[] = [];

  /** Gives a write its key when it is first sent. */
  assign(operation: Operation): void {
    const session = operation.protection === Protection.sessionKey ? this.available(operation) : undefined;
    if (session === undefined) return void (operation.sequence = nextSequence());
    session.isPending[session.next % MAX_LAG] = 1;
    operation.session = session;
    operation.sequence = session.next++;
    operation.floor = session.floor;
  }

  /** Removes the key of a write, which is never sent again. */
  release(operation: Operation): void {
    const { session } = operation;
    if (session === undefined) return;
    const { isPending } = session;
    isPending[operation.sequence % MAX_LAG] = 0;
    operation.session = undefined;
    operation.sequence = 0;
    while (session.floor < session.next && isPending[session.floor % MAX_LAG] === 0) session.floor++;
  }

  private available(operation: Operation): Session | undefined {
    if (!this.shared.isBlocked) return this.shared;
    const scope = scopeOf(operation);
    let spare = this.spares.find((each) => each.scope === scope && !each.isBlocked);
    spare ??= this.spares.find(({ floor, next }) => floor === next);
    if (!spare && this.spares.length < MAX_SPARES) this.spares.push((spare = new Session()));
    if (spare) spare.scope = scope;
    return spare;
  }
}

/** Writes the key as a padded text, and returns its end. Eight ASCII bytes are never a NaN, which might be altered. */
export function writeKey(view: DataView, at: number, { session, sequence, floor }: Operation): number {
  const start = session === undefined ? ORDINARY : session.prefix;
  view.setFloat64(at, start.getFloat64(0, true), true);
  view.setFloat64(at + 8, start.getFloat64(8, true), true);
  if (session === undefined) {
    writeNumber(view, at + 16, sequence);
    return at + 24;
  }
  view.setUint16(at + 16, start.getUint16(16, true), true);
  writeNumber(view, at + 18, sequence);
  view.setFloat64(at + 32, 0, true);
  writeNumber(view, at + 26, floor);
  return at + 40;
}

/** Writes 48 bits as eight visible ASCII characters, which sort like the numbers. */
function writeNumber(view: DataView, at: number, number: number): void {
  view.setUint32(at, spread((number / 2 ** 24) & 0xffffff));
  view.setUint32(at + 4, spread(number & 0xffffff));
}

function spread(bits: number): number {
  return 0x30303030 + ((bits & 0x3f) | ((bits & 0xfc0) << 2) | ((bits & 0x3f000) << 4) | ((bits & 0xfc0000) << 6));
}
