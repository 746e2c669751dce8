/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, kvd, newMap, program, proxy, times, unique, until } = require("./support");

test("writes whose replies are lost are applied once", async (t) => {
  const link = await proxy(t);
  const kv = await client(t, link.options);
  const [map, log] = [kv.map(unique()), kv.log(unique())];
  const direct = (await client(t)).map(map.name);
  await map.set("old", 1);
  const atomic = kv.map(unique());
  await atomic.configure({ mode: "atomic" });
  // This uses up the space in which a node keeps more than the guaranteed results.
  for (let round = 0; round < 4; round++) await times(12000, (index) => direct.increment(`busy-${index % 40}`));
  const release = link.hold();
  const first = Promise.all([map.set("new", 1, { if: "absent" }), map.delete("old")]);
  const bursts = [() => map.increment("n"), () => log.append(0), (index) => atomic.increment(`${index}`)];
  const results = Promise.all(bursts.map((action) => times(2000, action)));
  await until(async () => (await direct.get("n")) > 100);
  link.disconnect();
  release();
  assert.equal((await first)[1], true);
  const [sums, positions, ones] = await results;
  const expected = await times(2000, (index) => index + 1);
  assert.deepEqual([sums, positions, new Set(ones)], [expected, expected, new Set([1])]);
});

test("a blocked event loop causes no timeout and no disconnect", async () => {
  const result = await program(`
    const kv = await kvd.connect({ nodes });
    kv.on("disconnect", console.log);
    const call = kv.map("${unique()}").increment("n", 1, { timeout: 500 });
    await new Promise(setImmediate);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
    console.log(await call);`);
  assert.deepEqual(result, { code: 0, stdout: "1\n", stderr: "" });
});

test("a burst of requests does not starve a worker of the same client", async (t) => {
  const map = await newMap(t);
  map.handle("count", (request) => (request.value = (request.value || 0) + 1), { concurrency: 64 });
  assert.equal(await map.send("first", "count"), 1);
  const replies = await Promise.all(Array.from({ length: 7000 }, (_, index) => map.send(`${index}`, "count")));
  assert.deepEqual(new Set(replies), new Set([1]));
});

test("a long turn of the event loop does not use up the timeouts of its calls", async (t) => {
  // Through the proxy, a reply takes longer than an expired timer.
  const link = await proxy(t);
  for (const options of [{}, { onCall() {} }]) {
    const map = await newMap(t, kvd.json, { ...link.options, ...options });
    const set = (key) => map.set(key, 1, { timeout: 1000 });
    const early = [set("a"), set("b")];
    for (const end = Date.now() + 1100; Date.now() < end; );
    await Promise.all([...early, set("c")]);
    assert.deepEqual(await map.getMany(["a", "b", "c"]), [1, 1, 1]);
  }
});
