/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, collect, kvd, newMap, next, unique, until } = require("./support");

const read = "linearizable";
const numbered = (prefix, length) => Array.from({ length }, (_, index) => prefix + String(index).padStart(5, "0"));
const fill = (map, keys) => map.setMany(keys.map((key) => [key, 1]));

for (const mode of ["replicated", "atomic", "cache"]) {
  test(`ranges are listed and counted in the mode ${mode}`, async (t) => {
    const map = await newMap(t);
    const keys = numbered("k", 1200);
    const list = (options) => collect(map.keys({ read, ...options }));
    await map.configure({ mode });
    await fill(map, ["a", ...keys, "z"]);
    assert.deepEqual((await list({})).sort(), ["a", ...keys, "z"]);
    assert.deepEqual((await list({ prefix: "k" })).sort(), keys);
    assert.deepEqual(await list({ after: "a", before: "z" }), keys);
    assert.deepEqual(await list({ after: "a", limit: 1001 }), keys.slice(0, 1001));
    assert.deepEqual(await list({ reverse: true, after: keys[3], before: keys[0] }), [keys[2], keys[1]]);
    assert.deepEqual(await list({ limit: 0 }), []);
    assert.equal(await map.count({ read }), 1202);
    assert.equal(await map.count({ prefix: "k", after: keys[9], read }), 1190);
  });
}

test("a prefix listing uses the index", async (t) => {
  const map = await newMap(t);
  await map.set("ab", 1);
  assert.deepEqual(await collect(map.keys({ prefix: "a", read })), ["ab"]);
  const url = `http://${process.env.KVD_HTTP}/v1/maps?prefix=${map.name}`;
  await until(async () => (await (await fetch(url)).json()).maps.some((entry) => entry.index_bytes > 0));
});

test("ranks agree with the listing", async (t) => {
  const map = await newMap(t);
  await map.setMany({ a: 1, tie: 1, c: -2.5, d: BigInt(2 ** 60) + BigInt(1), e: BigInt(2 ** 60), text: "x" });
  for (const reverse of [false, true]) {
    const options = { order: "value", reverse, read };
    const items = await collect(map.items(options));
    assert.equal(items.length, 5);
    for (const [rank, item] of items.entries()) {
      assert.equal(await map.count({ ...options, before: item }), rank);
      assert.deepEqual(await collect(map.items({ ...options, after: item })), items.slice(rank + 1));
    }
  }
  await assert.rejects(map.count({ order: "value", before: "a" }), TypeError);
  await assert.rejects(map.count({ order: "value", before: { key: "a", value: NaN } }), RangeError);
});

test("listings fall back to scans if the node refuses to merge pages", async (t) => {
  const map = await newMap(t);
  const keys = numbered("k", 1200);
  await fill(map, ["a", ...keys]);
  await until(async () => (await map.count()) === 1201);
  const call = map.dispatcher.call.bind(map.dispatcher);
  // Nodes before 0.5.0 know only the first four flags.
  map.dispatcher.call = (make, ...rest) =>
    make().value && make().value[1] >= 16 ? Promise.reject(new kvd.RefusedError(400, "")) : call(make, ...rest);
  assert.deepEqual((await collect(map.keys({ prefix: "k" }))).sort(), keys);
  assert.deepEqual(await collect(map.keys({ prefix: "k", order: "key", limit: 1100 })), keys.slice(0, 1100));
  await assert.rejects(collect(map.keys({ read })), { status: 400 });
});

test("a prefix and a map are deleted", async (t) => {
  const map = await newMap(t);
  await map.configure({ ttl: 3600000 });
  await fill(map, [...numbered("a", 10050), "b"]);
  assert.equal(await map.deletePrefix("a", { concern: "all" }), 10050);
  assert.equal((await map.settings()).ttl, 3600000);
  assert.equal(await map.deleteMap(), 1);
  assert.deepEqual([await map.count({ read }), (await map.settings()).ttl], [0, 0]);
});

test("no other call deletes the map", async (t) => {
  const map = await newMap(t);
  await map.set("kept", 1);
  for (const method of ["delete", "deletePrefix"]) {
    for (const invalid of ["", undefined, null, [], {}]) await assert.rejects(map[method](invalid), TypeError);
    for (const odd of [".", "..", "/", "*"]) assert.ok(!(await map[method](odd)));
  }
  for (const mistake of ["", "other", { prefix: "a" }]) await assert.rejects(map.deleteMap(mistake), TypeError);
  assert.equal(await map.get("kept", { read }), 1);
});

test("a log is read from its end", async (t) => {
  const log = (await client(t)).log(unique());
  for (const number of [1, 2, 3]) await log.append(number);
  assert.deepEqual(await next(log.messages({ last: 9 })), { position: 1, value: 1, followsGap: false });
  const messages = log.messages({ last: 1 });
  assert.deepEqual(await next(messages), { position: 3, value: 3, followsGap: false });
  await log.append(4);
  assert.equal((await next(messages)).value, 4);
  await assert.rejects(next(log.messages({ last: -1 })), RangeError);
  await assert.rejects(next(log.messages({ from: 1, last: 1 })), TypeError);
});
