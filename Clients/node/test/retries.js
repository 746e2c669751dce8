/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, kvd, newMap, program, proxy, times, unique, until } = require("./support");

/** The session keys that have passed a proxy. */
function sessionKeys(link) {
  const matches = Buffer.concat(link.sent).toString("latin1").matchAll(/kvd~(.{12})(.{8})(.{8})/g);
  return [...matches].map(([key, session, sequence, floor]) => ({ key, session, sequence, floor }));
}

test("each write acknowledges the finished ones, and a retry repeats its key", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, link.options);
  await times(100, () => map.increment("n"));
  link.loseReply();
  assert.equal(await map.increment("n"), 101);
  const keys = sessionKeys(link);
  const [first, last] = [keys[0], keys[100]];
  assert.ok(keys.slice(1, 101).every(({ sequence }, index) => sequence > keys[index].sequence));
  assert.deepEqual([keys[99].floor, last.floor], [first.sequence, last.sequence]);
  assert.equal(keys[101].key, last.key);
});

test("writes that wait have no session key", async (t) => {
  const link = await proxy(t);
  const kv = await client(t, link.options);
  const [map, queue] = [kv.map(unique()), kv.log(unique()).queue("q")];
  await queue.create();
  (await client(t)).map(map.name).handle("t", () => 1);
  await map.lock("door");
  link.sent = [];
  await Promise.all([queue.take({ wait: 1 }), map.send("k", "t")]);
  assert.deepEqual(sessionKeys(link), []);
  await assert.rejects(map.lock("door", { wait: 20 }), kvd.ConditionFailedError);
  // Only the first attempt has one, since it does not wait.
  assert.equal(sessionKeys(link).length, 1);
});

test("a write that is stuck does not hold back the floor of all later ones", async (t) => {
  const link = await proxy(t);
  const kv = await client(t, link.options);
  const [map, checked, stop] = [kv.map(unique()), kv.map(unique()), new AbortController()];
  await checked.configure({ mode: "checked" });
  const stuck = checked.set("k", 1, { signal: stop.signal, timeout: 60000 }).catch(() => undefined);
  for (let round = 0; round < 9; round++) await times(1000, (index) => map.set(`${index}`, round));
  await map.set("last", 1);
  stop.abort();
  await stuck;
  assert.ok(sessionKeys(link).some(({ sequence, floor }, index) => index > 9000 && floor === sequence));
});

test("without idempotency keys, a write that was sent is not retried, but a read is", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, { ...link.options, idempotent: false });
  link.loseReply();
  await assert.rejects(map.increment("n"), { name: "UnknownOutcomeError", code: "unknown-outcome" });
  assert.equal(await map.increment("n"), 2);
  link.loseReply();
  assert.equal(await map.get("n"), 2);
  assert.deepEqual(sessionKeys(link), []);
});

test("errors have codes, which do not depend on the node's message", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, link.options);
  await map.set("text", "a");
  await assert.rejects(map.set("text", 1, { if: "absent" }), { code: "condition-failed" });
  await assert.rejects(map.increment("text"), { code: "conflict", status: 409 });
  await assert.rejects(map.setMany({ ["k".repeat(20000)]: 1 }), { code: "partial" });
  await assert.rejects(map.send("k", "nobody", 1, { timeout: 50 }), { code: "unavailable" });
  const [direct, forward] = [(await client(t)).map(map.name), link.onReply];
  link.hold();
  const lapsed = assert.rejects(map.set("lock", 1, { if: "absent", ttl: 60000 }), {
    name: "UnknownOutcomeError", code: "lapsed",
  });
  await until(() => direct.delete("lock"));
  link.disconnect();
  link.onReply = (chunk, socket) =>
    forward(Buffer.from(chunk.toString("latin1").replace("An earlier", "A previous"), "latin1"), socket);
  await lapsed;
});

test("the stack of an error shows who awaits the call", async () => {
  const { stdout, stderr } = await program(`
    const kv = await kvd.connect({ nodes });
    const map = kv.map("${unique()}");
    await kv.map(map.name, kvd.text).set("k", "{");
    const calls = [() => map.increment("k"), () => map.getMany(["k"]), () => map.send("k", "t", 1, { timeout: 1 })];
    for (const call of calls) {
      await (async function caller() { await call(); })().catch(({ stack }) => console.log(/caller /.test(stack)));
    }`);
  assert.equal(stdout, "true\ntrue\ntrue\n", stderr);
});

test("metrics count calls, retries and connections", async (t) => {
  const [link, calls] = [await proxy(t), []];
  const kv = await client(t, { ...link.options, onCall: (call) => calls.push(call) });
  const map = kv.map(unique());
  link.loseReply();
  await map.set("k", "a");
  await assert.rejects(map.increment("k"));
  assert.deepEqual(kv.metrics, {
    calls: { done: 2, refused: 1, unavailable: 0, unknown: 0, cancelled: 0 },
    pendingCalls: 0, retries: 1, connections: 1,
  });
  await until(() => calls.length === 3);
  assert.deepEqual(calls.map(({ operation, outcome, duration }) => [operation, outcome, duration > 0]), [
    ["ping", "done", true], ["set", "done", true], ["increment", "refused", true],
  ]);
});

test("a retry sends its own bytes, although later writes have reused memory", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.bytes, link.options);
  const [direct, value] = [(await client(t)).map(map.name, kvd.bytes), Buffer.alloc(1000, "a")];
  link.isRefusing = true;
  link.disconnect();
  const delayed = map.set("delayed", value, { timeout: 60000 });
  for (let round = 0; round < 3; round++) await times(200, (index) => direct.set(`${index}`, value.fill(index)));
  link.isRefusing = false;
  await delayed;
  assert.deepEqual(await map.get("delayed"), Buffer.alloc(1000, "a"));
  await times(200, async (index) => assert.deepEqual(await direct.get(`${index}`), Buffer.alloc(1000, index)));
});
