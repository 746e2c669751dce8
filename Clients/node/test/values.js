/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, collect, kvd, newMap, times, unique } = require("./support");

test("take and exchange return the previous value to one caller", async (t) => {
  const map = await newMap(t);
  assert.deepEqual([await map.exchange("k", 1, { ttl: 60000 }), await map.take("missing")], [undefined, undefined]);
  assert.equal(await map.exchange("k", null, { renew: false }), 1);
  assert.ok((await map.entry("k")).expires);
  await assert.rejects(map.exchange("k", 3, { if: "absent" }), kvd.ConditionFailedError);
  assert.deepEqual(await times(3, () => map.take("k")), [null, undefined, undefined]);
});

test("results that are too large to be kept for a retry are returned all the same", async (t) => {
  const map = await newMap(t);
  const [large, huge] = ["x".repeat(100000), "x".repeat(2 << 20)];
  await map.configure({ mode: "atomic" });
  await map.set("k", large);
  const [{ value }, { sum }] = await map.batch([{ op: "get", key: "k" }, { op: "increment", key: "n" }]);
  assert.deepEqual([value, sum], [large, 1]);
  assert.deepEqual([await map.exchange("k", `${large}y`), await map.take("k")], [large, `${large}y`]);
  await map.set("k", huge);
  await assert.rejects(map.take("k"), { code: "too-large" });
  assert.ok((await map.get("k")) === huge);
});

test("a write whose result cannot be decoded says that it was applied", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique());
  await map.configure({ mode: "atomic" });
  await kv.map(map.name, kvd.text).set("bad", "{");
  const [read, { sum }] = await map.batch([{ op: "get", key: "bad" }, { op: "increment", key: "n" }]);
  assert.equal(sum, 1);
  assert.throws(() => read.value, { code: "undecodable", isApplied: true });
  await assert.rejects(map.get("bad"), { isApplied: false });
  await assert.rejects(map.take("bad"), { isApplied: true, data: Buffer.from("{") });
});

test("append keeps JSON readable", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique());
  await map.setMany({ text: "a", list: [1] }, { ttl: 60000 });
  await times(3, () => map.append("text", '"'));
  const { value, expires } = await map.entry("text");
  assert.deepEqual([value, expires > Date.now()], ['a"""', true]);
  await assert.rejects(map.append("text", "b", { if: "absent" }), kvd.ConditionFailedError);
  await assert.rejects(map.append("list", "2"), { code: "conflict" });
  assert.deepEqual(await map.get("list"), [1]);
  await kv.map(map.name, kvd.text).set("from Python", '"a"');
  await map.append("from Python", "b");
  assert.equal(await map.get("from Python"), "ab");
  for (const line of ["{}\n", "{}\n"]) await map.append("lines", line);
  assert.equal(await kv.map(map.name, kvd.text).get("lines"), "{}\n{}\n");
});

test("the revision of a missing entry does not make a write unconditional", async (t) => {
  const map = await newMap(t);
  const entry = await map.entry("k");
  const options = { if: entry && entry.revision };
  await (await client(t)).map(map.name).set("k", 1);
  const writes = [map.set("k", 2, options), map.delete("k", options), map.increment("k", 1, options)];
  await Promise.all(writes.map((write) => assert.rejects(write, kvd.ConditionFailedError)));
  // Programs also pass on options that they were not given.
  await map.set("other", 1);
  await map.set("other", 2, options);
});

test("reads and loops reject options that they do not know", async (t) => {
  const kv = await client(t);
  const [map, log, wrong] = [kv.map(unique()), kv.log(unique()), { level: "linearizable" }];
  await Promise.all([
    map.get("k", wrong), map.entry("k", wrong), map.getMany(["k"], wrong), map.getAt("k", "", wrong), map.count(wrong),
    collect(map.keys(wrong)), collect(map.items(wrong)), map.changes(wrong).next(), map.replica(wrong),
    log.messages(wrong).next(), map.settings(wrong), map.lockHolder("k", wrong), kv.ping(wrong),
    map.handle("t", () => 1, wrong),
  ].map((call) => assert.rejects(call, /Unknown option "level"/)));
  await assert.rejects(map.get("k", { at: "/a" }), /Unknown option "at"/);
  await assert.rejects(map.get("k", { touch: 1000, read: "newest" }), /read level/);
});

test("the client places keys as the nodes do, in every mode", async (t) => {
  const { Placement } = require("../dist/partitions");
  const [kv, placement] = [await client(t), new Placement()];
  const keys = ["a", "é😀", "k".repeat(20), "k".repeat(200), "k".repeat(2000)];
  for (const mode of ["replicated", "atomic", "cache"]) {
    const map = kv.map(unique());
    await map.configure({ mode });
    const partitions = await Promise.all(keys.map((key) => map.set(key, 1).then(parseInt)));
    placement.learn(map.name, keys[0], partitions[0]);
    placement.learn(map.name, keys[1], partitions[1]);
    assert.deepEqual(keys.map((key) => placement.ofKey(map.name, key)), partitions);
  }
});

test("set stores the same bytes as the codec json, whatever the value", async (t) => {
  const kv = await client(t);
  const name = unique();
  const units = Array.from({ length: 0x90 }, (_, unit) => String.fromCharCode(unit));
  const values = [
    null, true, false, 0, -0, -1.5, 1e-7, 0.1 + 0.2, 2 ** 53 - 1, 2 ** 53, -1e21, NaN, Infinity,
    BigInt(2) ** BigInt(60),
    "", units, "\u07ff\u0800\ud7ff\ue000\uffff\u2028", "😀", "\ud800", "\udfff", "x".repeat(201), "\0".repeat(200),
    [], {}, [[], {}, [null]], [undefined], new Array(2), [() => 1], new Date(0), new Date(NaN), new Map([[1, 2]]),
    { a: undefined, b: 1, c: undefined, 2: 2, 'é"': { d: Symbol("d") } }, { a: undefined, 'é"': 1, 2: 2 },
    { toJSON: (key) => `key ${key}` }, { toJSON: 1 }, { constructor: 1 }, Object(1), Object("a"), Buffer.from("a"),
    Object.create({ inherited: 1 }), Object.create(null), JSON.parse('{"__proto__":1}'), new URL("http://localhost"),
    ...Array.from({ length: 12 }, (_, length) => [...new Array(5).fill("x".repeat(197)), "é".repeat(length + 3)]),
  ].flatMap((value) => [value, { value }]);
  // A map that has left a value to the codec does so with the next ones, too.
  await times(values.length, (index) => kv.map(name).set(`${index}`, values[index]));
  const stored = await kv.map(name, kvd.text).getMany(Object.keys(values));
  assert.deepEqual(stored, values.map(kvd.json.encode));
});

test("a JSON value may have a getter that writes, but no cycle", async (t) => {
  const map = await newMap(t);
  let inner;
  await map.set("outer", { a: "first", get b() { return Boolean((inner = map.set("inner", ["second"]))); } });
  await inner;
  assert.deepEqual(await map.getMany(["outer", "inner"]), [{ a: "first", b: true }, ["second"]]);
  const cycle = [];
  cycle.push({ cycle });
  await assert.rejects(map.set("k", cycle), /circular/);
});

test("getMany finds a large integer at any offset of a value", async (t) => {
  const map = await newMap(t);
  const values = Array.from({ length: 32 }, (_, length) => ["x".repeat(length), BigInt("9007199254740993")]);
  await map.setMany(Object.entries(values));
  assert.deepEqual(await map.getMany(Object.keys(values)), values);
});

test("binary values from getMany are aligned, and outlive later reads", async (t) => {
  const map = await newMap(t, kvd.bytes);
  const lengths = [0, 1, 7, 8, 9, 0, 70000, ...new Array(150).fill(1001), 0];
  const values = lengths.map((length, index) => Buffer.alloc(length, index + 1));
  await map.setMany(Object.entries(values));
  const first = await map.getMany([...Object.keys(values), "missing"]);
  for (const value of await map.getMany(Object.keys(values).reverse())) value.fill(0);
  assert.deepEqual(first, [...values, undefined]);
  assert.ok(first.every((value) => !value || value.byteOffset % 8 === 0));
});
