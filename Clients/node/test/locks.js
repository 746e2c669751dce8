/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, kvd, newMap, program, proxy, times, unique, until } = require("./support");

test("hundreds of waiters are served in order, and aborted ones leave", async (t) => {
  const map = await newMap(t);
  const [first, controller, order] = [await map.lock("door"), new AbortController(), []];
  const aborted = times(20, () =>
    assert.rejects(map.lock("door", { ttl: 600000, signal: controller.signal }), { name: "AbortError" }));
  const names = times(300, async (index) => {
    const lock = await map.lock("door", { holder: `${index}`, wait: 15000 });
    order.push(await map.lockHolder("door"));
    await lock.release();
    return `${index}`;
  });
  await assert.rejects(map.lock("door", { wait: 20 }), kvd.ConditionFailedError);
  controller.abort();
  await aborted;
  const [, last] = await Promise.all([first.release(), map.lock("door")]);
  assert.equal(order.length, 300);
  await last.release();
  assert.deepEqual(order, await names);
  assert.equal(await map.lockHolder("door"), undefined);
});

test("an aborted attempt is withdrawn although its reply is lost", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t);
  const remote = (await client(t, link.options)).map(map.name);
  const [controller, forward] = [new AbortController(), link.onReply];
  const attempt = remote.lock("door", { ttl: 600000, signal: controller.signal });
  link.onReply = () => undefined;
  await until(() => map.get("door"));
  controller.abort();
  await assert.rejects(attempt, { name: "AbortError" });
  link.onReply = forward;
  link.loseReply();
  await remote.get("other");
  await until(async () => !(await map.get("door")));
});

test("a lock polls where writes cannot wait", async (t) => {
  const map = await newMap(t);
  await map.configure({ mode: "checked" });
  void map.check(() => undefined);
  const first = await map.lock("door");
  const second = map.lock("door");
  await assert.rejects(map.lock("door", { wait: 50 }), kvd.ConditionFailedError);
  await first.release();
  assert.ok((await second).token > first.token);
});

test("one caller computes, and another takes over if it fails", async (t) => {
  const map = await newMap(t);
  let calls = 0;
  const compute = async () => {
    await assert.rejects(map.getOrCompute("k", compute, { wait: 10 }), kvd.UnavailableError);
    if (++calls === 1) throw new Error("failed");
    return null;
  };
  const results = await times(16, () => map.getOrCompute("k", compute, { ttl: 60000 }).catch(({ message }) => message));
  assert.deepEqual([calls, results.filter((result) => result !== null)], [2, ["failed"]]);
  assert.ok((await map.entry("k")).expires);
  assert.equal(await map.getOrCompute("raced", () => map.set("raced", "new").then(() => "old")), "old");
  assert.equal(await map.get("raced"), "new");
});

test("a lock is released however its block ends, and reports a loss", async (t) => {
  const map = await newMap(t);
  const lock = await map.lock("door");
  assert.equal(lock.isHeld, true);
  await lock[Symbol.asyncDispose]();
  assert.deepEqual([lock.isHeld, await map.lockHolder("door")], [false, undefined]);
  await assert.rejects(map.withLock("door", () => assert.fail("a bug")), /a bug/);
  assert.equal(await map.withLock("door", ({ isHeld }) => isHeld, { wait: 0 }), true);
  assert.equal(await map.withLock("door", (held) => held.release()), true);
  const lose = (held) => map.set("door", "another").then(() => until(() => !held.isHeld));
  await assert.rejects(map.withLock("door", lose, { ttl: 1500 }), { code: "lock-lost" });
  assert.equal(await map.get("door"), "another");
});

test("a lock is not held after a pause or a suspension, even before any timer has run", async () => {
  const { stdout, stderr } = await program(`
    const map = (await kvd.connect({ nodes })).map("${unique()}");
    const [brief, long] = [await map.lock("a", { ttl: 200 }), await map.lock("b", { ttl: 60000 })];
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
    console.log(brief.isHeld, brief.signal.aborted, long.isHeld);
    const [{ signal }, { now }] = [long, Date];
    Date.now = () => now() + 60000;
    const alive = setTimeout(() => undefined, 5000);
    await require("node:events").once(signal, "abort");
    clearTimeout(alive);
    console.log(long.isHeld);`);
  assert.equal(stdout, "false true true\nfalse\n", stderr);
});

test("a cluster that has been written to is not restored", async (t) => {
  const kv = await client(t);
  await kv.map(unique()).set("k", 1);
  assert.equal(await kv.restoreIfNew(() => assert.fail("filled")), false);
});
