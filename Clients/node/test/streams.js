/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { getEventListeners } = require("node:events");
const { test } = require("node:test");
const { client, collect, kvd, newMap, next, proxy, unique, until } = require("./support");

test("a log reports its restart, and resumes after a lost connection", async (t) => {
  const link = await proxy(t);
  const log = (await client(t)).log(unique());
  await log.append("a");
  const messages = (await client(t, link.options)).log(log.name).messages();
  assert.deepEqual(await next(messages), { position: 1, value: "a", followsGap: false });
  const second = next(messages);
  link.disconnect();
  await log.append("b");
  assert.deepEqual(await second, { position: 2, value: "b", followsGap: false });
  await log.delete();
  for (const value of "xyz") await log.append(value);
  assert.deepEqual(await next(messages), { position: 1, value: "x", followsGap: true });
  await log.configure({ keep: { messages: 1, age: 60000 } });
  await log.append("last");
  await until(async () => (await next(log.messages())).value === "last");
});

test("a loop from now skips what exists", async (t) => {
  const kv = await client(t);
  const [log, map] = [kv.log(unique()), kv.map(unique())];
  await Promise.all([log.append("old"), map.set("a-old", 1)]);
  let message;
  next(log.messages({ from: "now" })).then((first) => (message = first));
  await until(async () => (await log.append("new")) && message);
  assert.equal(message.value, "new");
  const changes = map.changes({ from: "now", prefix: "a" });
  assert.deepEqual(await next(changes), { type: "synced" });
  await map.set("b", 1);
  const revision = await map.set("a-new", 2, { ttl: 60000 });
  assert.deepEqual(await next(changes), { type: "set", key: "a-new", value: 2, revision });
  await map.touch("a-new", 500);
  assert.deepEqual(await next(changes), { type: "set", key: "a-new", value: 2, revision });
  assert.equal((await next(changes)).type, "delete");
});

test("loops throw when they are aborted, and end when the client is closed", async (t) => {
  const kv = await client(t);
  const loops = (options) => [kv.log(unique()).messages(options), kv.map(unique()).changes(options)].map(collect);
  const open = loops();
  const worker = kv.map(unique()).handle("type", () => 1);
  await Promise.all(loops({ signal: AbortSignal.timeout(50) }).map((loop) => assert.rejects(loop, /timeout/)));
  await kv.close();
  await Promise.all([...open, worker]);
});

test("a watch reports a reset, and a replica then reports the differences", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t);
  await map.setMany({ kept: 1, gone: 2 });
  const remote = (await client(t, link.options)).map(map.name);
  const [changes, replica, events] = [remote.changes(), await remote.replica(), []];
  replica.on("change", (change) => events.push(change));
  while ((await next(changes)).type !== "synced");
  assert.deepEqual([replica.isStale, replica.size, replica.get("gone")], [false, 2, 2]);
  link.isRefusing = true;
  link.disconnect();
  await until(() => replica.isStale);
  // A new mode hides the old values without deleting them.
  await map.configure({ mode: "atomic" });
  await map.set("kept", 3);
  link.isRefusing = false;
  const types = [await next(changes), await next(changes), await next(changes)].map(({ type }) => type);
  assert.deepEqual(types, ["reset", "set", "synced"]);
  await until(() => events.length === 2);
  assert.deepEqual(events, [{ key: "gone", value: undefined, previous: 2 }, { key: "kept", value: 3, previous: 1 }]);
  assert.deepEqual([...replica], [["kept", 3]]);
});

test("a replica loads many keys, and survives a value of another type", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique());
  await map.setMany(Array.from({ length: 5000 }, (_, index) => [`${index}`, "x".repeat(index === 7 ? 1e6 : 99)]));
  const replica = await map.replica();
  assert.deepEqual([replica.size, replica.get("7").length], [5000, 1e6]);
  await kv.map(map.name, kvd.text).set("7", "{");
  await until(() => !replica.has("7"));
  assert.equal(replica.lastError.key, "7");
  await assert.rejects(map.replica(), kvd.DecodeError);
  assert.equal((await map.replica({ onInvalid() {} })).size, 4999);
  const link = Object.assign(await proxy(t), { isRefusing: true });
  await assert.rejects(new kvd.Client(link.options).map().replica({ timeout: 50 }), kvd.UnavailableError);
});

test("a handler changes, keeps or deletes the value, or rejects the request", async (t) => {
  const map = await newMap(t);
  const actions = {
    create: (request) => void Object.assign(request, { value: { visits: 0 }, ttl: 60000 }),
    visit: (request) => ++request.value.visits,
    read: (request) => request.value,
    remove: (request) => void (request.value = undefined),
    huge: () => "x".repeat(5000),
    deny: () => Promise.reject(new kvd.RefusedError(403, "No entry.")),
    crash: () => assert.fail("a bug"),
  };
  map.handle("do", (request) => actions[request.body](request));
  const send = (action, options) => map.send("k", "do", action, options);
  assert.equal(await send("create"), undefined);
  assert.ok((await map.entry("k")).expires);
  assert.equal(await send("visit", { answer: "ack" }), undefined);
  assert.deepEqual((await Promise.all([send("visit"), send("visit")])).sort(), [2, 3]);
  const { revision } = await map.entry("k");
  assert.deepEqual(await send("read"), { visits: 3 });
  await assert.rejects(send("deny"), { name: "RefusedError", status: 403, message: "No entry." });
  await assert.rejects(send("crash"), { status: 500, message: /a bug/ });
  await assert.rejects(send("huge"), { status: 413 });
  assert.equal((await map.entry("k")).revision, revision);
  await send("remove");
  assert.equal(await map.get("k"), undefined);
  await assert.rejects(map.send("k", "other", 1, { timeout: 200 }), { name: "UnavailableError", message: /worker/ });
});

test("a stopped worker passes its requests on at once", async (t) => {
  const map = await newMap(t);
  const controller = new AbortController();
  const first = map.handle("who", () => "first", { signal: controller.signal });
  assert.equal(await map.send("k", "who"), "first");
  controller.abort();
  await first;
  (await client(t)).map(map.name).handle("who", () => "second");
  assert.equal(await map.send("k", "who", undefined, { timeout: 8000 }), "second");
});

test("a check accepts or rejects writes", async (t) => {
  const map = await newMap(t);
  await map.configure({ mode: "checked" });
  map.check(({ value, previous }) => {
    if (value === undefined || value < previous) throw new kvd.RefusedError(422, "Only upwards.");
  });
  await map.set("k", 2);
  await assert.rejects(map.set("k", 1), { status: 422, message: "Only upwards." });
  await assert.rejects(map.delete("k"), { status: 422 });
  assert.equal(await map.get("k"), 2);
});

test("a lock has one holder at a time, with rising tokens", async (t) => {
  const map = await newMap(t);
  const tokens = [];
  let holders = 0;
  const work = async () => {
    const lock = await map.lock("job");
    assert.equal(++holders, 1);
    await assert.rejects(map.lock("job", { wait: 0 }), kvd.ConditionFailedError);
    tokens.push(lock.token);
    holders--;
    assert.equal(await lock.release(), true);
  };
  await Promise.all(Array.from({ length: 8 }, work));
  assert.ok(tokens.every((token, index) => index === 0 || token > tokens[index - 1]));
});

test("a holder learns that its lock is lost, and cannot release the next holder's", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t);
  const remote = (await client(t, link.options)).map(map.name);
  const [taken, cutOff] = [await map.lock("a", { ttl: 1500 }), await remote.lock("b", { ttl: 1500 })];
  await map.set("a", "another holder");
  link.isRefusing = true;
  link.disconnect();
  const successor = await map.lock("b");
  await until(() => taken.signal.aborted && cutOff.signal.aborted);
  link.isRefusing = false;
  assert.deepEqual([await taken.release(), await cutOff.release()], [false, false]);
  assert.deepEqual([await map.get("a"), await successor.release()], ["another holder", true]);
});

test("an aborted attempt leaves no lock behind", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t);
  const remote = (await client(t, link.options)).map(map.name);
  const [controller, release] = [new AbortController(), link.hold()];
  const attempt = remote.lock("door", { ttl: 600000, signal: controller.signal });
  await until(() => map.get("door"));
  controller.abort();
  await assert.rejects(attempt, { name: "AbortError" });
  release();
  await until(async () => !(await map.get("door")));
});

test("a loop can be aborted with the error of another call", async (t) => {
  const controller = new AbortController();
  const message = next((await client(t)).log(unique()).messages({ signal: controller.signal }));
  controller.abort(new kvd.UnavailableError("Another call failed."));
  await assert.rejects(message, /Another call/);
});

test("return and throw end a loop that is waiting", async (t) => {
  const kv = await client(t);
  const ends = [(loop) => loop.return(), (loop) => assert.rejects(loop.throw(new Error("gone")), /gone/)];
  for (const end of ends) {
    const changes = kv.map(unique()).changes();
    assert.deepEqual(await next(changes), { type: "synced" });
    for (const loop of [changes, kv.log(unique()).messages()]) {
      const pending = loop.next();
      await kv.ping();
      await end(loop);
      assert.deepEqual(await pending, { done: true, value: undefined });
    }
  }
});

test("loops, replicas and workers share one listener of a signal", async (t) => {
  const kv = await client(t);
  const [map, { signal }] = [kv.map(unique()), new AbortController()];
  const loops = [map.changes({ signal }), kv.log(unique()).messages({ signal })].map(collect);
  const worker = map.handle("type", () => 1, { signal });
  await map.replica({ signal });
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all([kv.close(), worker, ...loops]);
  await until(() => getEventListeners(signal, "abort").length === 0);
});

test("the status of a worker arrives without a retry", async (t) => {
  const map = await newMap(t);
  const [calls, statuses] = [[], [405, 408, 429, 503, 504]];
  void map.handle("t", ({ body }) => {
    calls.push(body);
    throw new kvd.RefusedError(body, "no");
  });
  for (const status of statuses) await assert.rejects(map.send("k", "t", status), { status, message: "no" });
  assert.deepEqual(calls, statuses);
  await assert.rejects(map.send("k", "t", 599), { status: 500, message: "no" });
});
