/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { EventEmitter, once } = require("node:events");
const { test } = require("node:test");
const { promisify } = require("node:util");
const { client, kvd, newMap, proxy } = require("./support");

test("the store follows the contract of express-session", async (t) => {
  const map = await newMap(t);
  const store = kvd.sessionStore({ Store: EventEmitter }, map, { ttl: 120000 });
  const call = (method, ...parameters) => promisify(store[method]).apply(store, parameters);
  const cookie = (minutes) => ({ expires: new Date(Date.now() + 60000 * minutes).toISOString() });
  const minutes = async (id) => Math.round(((await map.entry(id)).expires - Date.now()) / 60000);
  assert.ok(store instanceof EventEmitter);
  assert.equal(await call("get", "a"), null);
  await call("set", "a", { cookie: cookie(5), user: "ada" });
  await call("set", "b", { cookie: { expires: null } });
  await call("set", "expired", { cookie: cookie(-1) });
  assert.deepEqual([await minutes("a"), await minutes("b"), await call("length")], [5, 2, 2]);
  const later = cookie(9);
  await call("touch", "a", { cookie: later, user: "outdated" });
  assert.deepEqual([await call("get", "a"), await minutes("a")], [{ cookie: later, user: "ada" }, 9]);
  await call("destroy", "a");
  await call("touch", "a", { cookie: later });
  assert.deepEqual(await call("all"), { b: { cookie: { expires: null } } });
  await call("clear");
  assert.equal(await call("length"), 0);
});

test("a session that nodes cannot edit is extended all the same", async (t) => {
  const map = await newMap(t);
  const store = kvd.sessionStore({ Store: EventEmitter }, map);
  const cookie = { expires: new Date(Date.now() + 60000).toISOString() };
  for (const data of ["x".repeat(1 << 20), JSON.parse("[".repeat(200) + "]".repeat(200))]) {
    await promisify(store.set)("a", { cookie: {}, data });
    await promisify(store.touch)("a", { cookie });
    const { value, expires } = await map.entry("a");
    assert.deepEqual([value, expires < Date.now() + 120000], [{ cookie, data }, true]);
  }
});

test("the store passes errors to its callback", async (t) => {
  const link = Object.assign(await proxy(t), { isRefusing: true });
  const store = kvd.sessionStore({ Store: EventEmitter }, new kvd.Client({ ...link.options, timeout: 50 }).map());
  await assert.rejects(promisify(store.get)("a"), kvd.UnavailableError);
});

/**
 * Serves a request as express-session documents its use of a store: `get` for the cookie's id, and then `set` if the
 * session has changed, `touch` if it has not, or `destroy`.
 */
async function imitateExpress(store, path, id) {
  const call = (method, ...parameters) => promisify(store[method]).apply(store, parameters);
  const stored = id ? await call("get", id) : null;
  const cookie = { originalMaxAge: 60000, expires: new Date(Date.now() + 60000), httpOnly: true, path: "/" };
  const [key, session] = [stored ? id : randomUUID(), { ...stored, cookie }];
  if (path === "/renew") return call("destroy", key).then(() => [true]);
  if (path === "/visit") await call("set", key, Object.assign(session, { n: (session.n || 0) + 1 }));
  else if (stored) await call("touch", key, session);
  return [session.n || 0, key];
}

/** Returns a function from a path and a cookie to the response and the new cookie. */
async function serve(t, map) {
  let express, session;
  try {
    [express, session] = [require("express"), require("express-session")];
  } catch (error) {
    // Debian has no package of express-session. NODE_PATH may name a folder that has it.
    t.diagnostic("express-session is not installed, so its use of the store is imitated");
    return imitateExpress.bind(null, kvd.sessionStore({ Store: EventEmitter }, map));
  }
  const store = kvd.sessionStore(session, map);
  const server = express()
    .use(session({ store, secret: "test", resave: false, saveUninitialized: false, cookie: { maxAge: 60000 } }))
    .get("/visit", (request, response) => response.json((request.session.n = (request.session.n || 0) + 1)))
    .get("/peek", (request, response) => response.json(request.session.n || 0))
    .get("/renew", (request, response) => request.session.regenerate((error) => response.json(!error)))
    .listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return async (path, cookie = "") => {
    const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
    return [await response.json(), String(response.headers.get("set-cookie")).split(";")[0]];
  };
}

test("two web servers share their sessions", async (t) => {
  const map = await newMap(t);
  const [a, b] = [await serve(t, map), await serve(t, (await client(t)).map(map.name))];
  const [, cookie] = await a("/visit");
  const results = [];
  for (const [server, path] of [[b, "/visit"], [a, "/peek"], [b, "/peek"], [a, "/renew"], [b, "/peek"]]) {
    results.push((await server(path, cookie))[0]);
  }
  assert.deepEqual(results, [2, 2, 2, true, 0]);
});
