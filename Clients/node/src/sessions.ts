import { falseIfConflict, RefusedError } from "./errors";
import type { KVMap } from "./map";

/** The part of a session that the store looks at. */
export interface StoredSession {
  cookie?: { expires?: Date | string | null };
}

type Callback<T = void> = (error: any, result?: T) => void;

/** The methods of an express-session store. Sessions are `any`, since each application declares their type. */
export interface SessionStoreMethods {
  get(id: string, callback: Callback<any>): void;
  set(id: string, session: StoredSession, callback?: Callback): void;
  touch(id: string, session: StoredSession, callback?: Callback): void;
  destroy(id: string, callback?: Callback): void;
  all(callback: Callback<Record<string, any>>): void;
  length(callback: Callback<number>): void;
  clear(callback?: Callback): void;
}

export interface SessionStoreOptions {
  /** The time to live of sessions whose cookie has no expiry, in milliseconds. The default is one day. */
  ttl?: number;
}

/**
 * Creates a store for express-session.
 *
 * @param session The express-session module, which provides the base class.
 * @param map A JSON map that contains only sessions.
 */
export function sessionStore<Base extends object>(
  session: { Store: abstract new () => Base },
  map: KVMap<any>,
  { ttl = 86_400_000 }: SessionStoreOptions = {},
): Base & SessionStoreMethods {
  const remaining = ({ cookie }: StoredSession): number =>
    cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : ttl;
  const write = async (id: string, data: StoredSession, action: (ttl: number) => Promise<unknown>): Promise<void> => {
    const time = remaining(data);
    await (time > 0 ? action(time) : map.delete(id));
  };
  const ids = async (): Promise<string[]> => {
    const result: string[] = [];
    for await (const id of map.keys()) result.push(id);
    return result;
  };
  const all = async (): Promise<Record<string, unknown>> => {
    const entries: [string, unknown][] = [];
    for await (const { key, value } of map.items()) entries.push([key, value]);
    return Object.fromEntries(entries);
  };
  const methods: SessionStoreMethods = {
    // The user's last request may have gone to another process, so only the newest value will do.
    get: (id, done) => settle(map.get(id, { read: "linearizable" }).then((data) => data ?? null), done),
    set: (id, data, done) => settle(write(id, data, (time) => map.set(id, data, { ttl: time })), done),
    touch: (id, data, done) => settle(write(id, data, (time) => extend(map, id, data, time)), done),
    destroy: (id, done) => settle(map.delete(id).then(() => undefined), done),
    all: (done) => settle(all(), done),
    length: (done) => settle(ids().then(({ length }) => length), done),
    clear: (done) => settle(ids().then(async (keys) => void (await map.deleteMany(keys))), done),
  };
  return Object.assign(Reflect.construct(session.Store, []) as Base, methods);
}

/** Stores the cookie's new expiry, without overwriting concurrent changes or reviving a destroyed session. */
async function extend(map: KVMap<object>, id: string, { cookie }: StoredSession, ttl: number): Promise<void> {
  try {
    await map.setAt(id, "/cookie", cookie ?? {}, { ttl, if: "present" }).catch(falseIfConflict);
  } catch (error) {
    // Nodes do not edit values that are very large or deeply nested.
    if (!(error instanceof RefusedError && [409, 413].includes(error.status))) throw error;
    const entry = await map.entry(id, { read: "linearizable" });
    // A concurrent write has set a time to live of its own.
    if (entry) await map.set(id, { ...entry.value, cookie }, { ttl, if: entry.revision }).catch(falseIfConflict);
  }
}

/** Calls back outside the promise chain, so that an exception of the callback does not become a rejection. */
function settle<T>(promise: Promise<T>, callback: Callback<T> = () => undefined): void {
  promise.then(
    (result) => process.nextTick(callback, null, result),
    (error) => process.nextTick(callback, error),
  );
}
