/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { test } = require("node:test");
const { inspect } = require("node:util");
const { client, collect, kvd, newMap, unique, until } = require("./support");

const http = (path, options) => fetch(`http://${process.env.KVD_HTTP}${path}`, options);

test("HTTP clients see the same values, types and revisions", async (t) => {
  const kv = await client(t);
  const csv = { contentType: "text/csv", encode: (row) => row.join(), decode: (data) => data.toString().split(",") };
  const cases = [
    [kvd.json, { a: [null] }, '{"a":[null]}', "application/json"],
    [kvd.text, "é", "é", "text/plain; charset=utf-8"],
    [kvd.bytes, Buffer.from("raw"), "raw", "application/octet-stream"],
    [csv, ["a", "b"], "a,b", "text/csv"],
  ];
  for (const [codec, value, body, type] of cases) {
    const key = unique();
    const revision = await kv.map("default", codec).set(key, value);
    const response = await http(`/${key}`);
    assert.deepEqual([await response.text(), response.headers.get("content-type")], [body, type]);
    assert.equal(response.headers.get("etag"), `"${revision}"`);
    assert.deepEqual(await kv.map("default", codec).entry(key), { value, revision, expires: undefined });
  }
});

test("falsy values differ from missing ones", async (t) => {
  const map = await newMap(t);
  await map.setMany({ a: null, b: 0, c: "", d: false });
  assert.deepEqual(await map.getMany(new Set("abcde")), [null, 0, "", false, undefined]);
  assert.equal(await map.deleteMany(["a", "b", "e"]), 2);
  assert.deepEqual(await map.getMany([]), []);
});

test("values of every size survive, with and without verified replies", async (t) => {
  for (const verifyReplies of [false, true]) {
    const map = await newMap(t, kvd.bytes, { verifyReplies });
    const sizes = [0, 1, 7, 9, 4097, 65500, 65537, 261900, 262145, 3000001];
    const values = sizes.map((size) => randomBytes(size));
    await map.setMany(values.map((value, index) => [`${index}`, value]));
    const read = await map.getMany(sizes.map((_, index) => `${index}`));
    assert.ok(read.every((value, index) => value.equals(values[index])));
  }
});

test("changing a buffer after the call does not change what is stored", async (t) => {
  const map = await newMap(t, kvd.bytes);
  const buffer = Buffer.from("before");
  const pending = map.set("k", buffer);
  buffer.fill(0);
  await pending;
  assert.equal((await map.get("k")).toString(), "before");
});

test("copies of bytes stay intact while many others are made or transferred", () => {
  const values = Array.from({ length: 300 }, (_, index) => randomBytes([0, 1, 1001, 8192, 8193][index % 5]));
  const copies = values.map((value) => kvd.bytes.encode(value));
  const { buffer } = kvd.bytes.encode(Buffer.of(1));
  try {
    structuredClone(buffer, { transfer: [buffer] });
  } catch (error) {
    // Before version 21, Node.js copies the buffer instead.
    assert.equal(error.name, "DataCloneError");
  }
  assert.deepEqual(copies, values);
  assert.notEqual(buffer.byteLength, 0);
  const view = new DataView(Uint8Array.of(1, 2, 3, 4).buffer, 1, 2);
  assert.deepEqual(kvd.bytes.encode(view), Buffer.of(2, 3));
});

test("large integers stay exact", async (t) => {
  const map = await newMap(t);
  const large = BigInt("-9007199254740993");
  const text = '": 12345678901234567890\\';
  const value = { large, list: [large, 9007199254740991, 0.12345678901234568, 1e21], text };
  await map.set("k", value);
  assert.deepEqual(await map.get("k"), value);
  assert.equal(await map.getAt("k", "/large"), large);
  assert.equal(await map.increment("k", BigInt(-2), { at: "/large" }), large - BigInt(2));
  assert.equal(await map.increment("n", Number.MAX_SAFE_INTEGER), Number.MAX_SAFE_INTEGER);
  await assert.rejects(map.increment("n", 2), { name: "RefusedError", status: 409 });
  assert.equal(await map.increment("n", BigInt(2)), -large);
});

test("large numbers stay numbers", async (t) => {
  const map = await newMap(t);
  const value = [2 ** 53, 2 ** 60, -1e20, { both: [BigInt(2 ** 60), 2 ** 60] }, ",12345678901234567890"];
  for (const part of [value, ...value]) {
    await map.set("k", part);
    assert.deepEqual(await map.get("k"), part);
  }
});

test("text that UTF-8 cannot represent is rejected instead of being altered", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique(), kvd.text);
  await assert.rejects(map.set("k", "\ud83d"), TypeError);
  await kv.map(map.name, kvd.bytes).set("k", Buffer.from([0x22, 0xff, 0x22]));
  await assert.rejects(map.get("k"), kvd.DecodeError);
  await assert.rejects(kv.map(map.name).get("k"), kvd.DecodeError);
  await map.set("k", "\ufeff\ufffd");
  assert.equal(await map.get("k"), "\ufeff\ufffd");
  map.handle("t", () => Promise.reject(new kvd.RefusedError(409, `a${"😀".repeat(600)}`)), { concurrency: 1 });
  await assert.rejects(map.send("k", "t"), { status: 409 });
});

test("times to live are set, kept and extended", async (t) => {
  const map = await newMap(t);
  const minutes = async (key) => Math.round(((await map.entry(key)).expires - Date.now()) / 60000);
  const revision = await map.set("k", 1, { ttl: 60000 });
  assert.equal(await minutes("k"), 1);
  assert.deepEqual([await map.touch("k", 120000), await map.touch("missing", 1)], [true, false]);
  assert.equal(await minutes("k"), 2);
  assert.equal(await map.get("k", { touch: 180000 }), 1);
  assert.equal((await map.entry("k")).revision, revision);
  assert.equal(await map.increment("k", 1, { ttl: 60000, renew: false }), 2);
  assert.equal(await minutes("k"), 3);
  await map.set("k", 1, { ttl: 0.5 });
  await until(async () => (await map.get("k")) === undefined);
});

test("ttl: Infinity overrides the map's default, and removes a key's time to live", async (t) => {
  const map = await newMap(t);
  await map.configure({ mode: "atomic", ttl: 60000 });
  const expires = async (key) => (await map.entry(key)).expires !== undefined;
  const writes = {
    set: [1, (key, options) => map.set(key, 1, options)],
    exchange: [1, (key, options) => map.exchange(key, 1, options)],
    setMany: [1, (key, options) => map.setMany([[key, 1]], options)],
    increment: [1, (key, options) => map.increment(key, 1, options)],
    append: ["a", (key, options) => map.append(key, "1", options)],
    setAt: [{}, (key, options) => map.setAt(key, "/a", 1, options)],
    merge: [{}, (key, options) => map.merge(key, { a: 1 }, options)],
    setStep: [1, (key, options) => map.batch([{ op: "set", key, value: 1, ...options }])],
    incrementStep: [1, (key, options) => map.batch([{ op: "increment", key, ...options }])],
  };
  for (const [key, [initial, write]] of Object.entries(writes)) {
    await write(key, { ttl: Infinity });
    const results = [await expires(key)];
    await map.set(key, initial);
    for (const renew of [false, true]) {
      await write(key, { ttl: Infinity, renew });
      results.push(await expires(key));
    }
    assert.deepEqual(results, [false, true, false], key);
  }
  await map.set("patched", {});
  await map.patch("patched", [{ op: "add", path: "/a", value: 1 }], { ttl: Infinity });
  await map.getOrCompute("computed", () => 1, { ttl: Infinity });
  assert.deepEqual([await expires("patched"), await expires("computed")], [false, false]);
});

test("a handler that sets ttl to Infinity fails instead of storing the map's default", async (t) => {
  const map = await newMap(t);
  map.handle("t", (request) => void Object.assign(request, { value: 1, ttl: Infinity }), { concurrency: 1 });
  await assert.rejects(map.send("k", "t"), { status: 500, message: /ttl/ });
});

test("JSON values and text are edited in place", async (t) => {
  const map = await newMap(t);
  await map.setAt("k", "/tags", ["a"]);
  await map.setAt("k", "/tags/-", "b");
  await map.merge("k", { n: 1, gone: true });
  assert.deepEqual([await map.deleteAt("k", "/gone"), await map.deleteAt("k", "/gone")], [true, false]);
  await map.patch("k", [{ op: "test", path: "/n", value: 1 }, { op: "replace", path: "/n", value: 2 }]);
  await assert.rejects(map.patch("k", [{ op: "test", path: "/n", value: 1 }]), { status: 409 });
  await assert.rejects(map.patch("missing", []), { name: "RefusedError", status: 404 });
  assert.deepEqual(await map.getAt("k", ""), { tags: ["a", "b"], n: 2 });
  assert.equal(await map.getAt("k", "/none"), undefined);
  await map.append("digits", "1");
  await map.append("digits", Buffer.from("2"));
  assert.equal(await map.get("digits"), 12);
});

test("maps of every mode are configured, written and read", async (t) => {
  const [kv, other] = [await client(t), await client(t)];
  await kv.map(unique()).setMany(Array.from({ length: 5000 }, (_, index) => [`${index}`, 0]));
  for (const mode of ["atomic", "cache"]) {
    const map = other.map(unique());
    const settings = { mode, ttl: 3600000, replicas: null, history: 0 };
    assert.deepEqual(await map.configure({ mode, ttl: 3600000 }), settings);
    assert.deepEqual(await map.settings(), settings);
    assert.deepEqual(await map.updateSettings({ history: 4096 }), { ...settings, history: 4096 });
    assert.deepEqual(await map.updateSettings({ history: null, ttl: 60000 }), { ...settings, ttl: 60000 });
    await map.setMany({ a: 1, b: 2, c: 3, d: 4 });
    for (const reader of [map, kv.map(map.name)]) assert.deepEqual(await reader.getMany([..."abcd"]), [1, 2, 3, 4]);
  }
});

test("an atomic batch applies all steps or none", async (t) => {
  const map = await newMap(t);
  await map.configure({ mode: "atomic" });
  const results = await map.batch([
    { op: "set", key: "a", value: { x: 1 }, if: "absent", ttl: 60000 },
    { op: "increment", key: "n", by: 5 },
    { op: "get", key: "a" },
    { op: "get", key: "missing" },
  ]);
  assert.deepEqual([results[1].sum, results[2].value, results[3].revision], [5, { x: 1 }, undefined]);
  const steps = [{ op: "delete", key: "n" }, { op: "delete", key: "a", if: results[1].revision }];
  await assert.rejects(map.batch(steps), kvd.ConditionFailedError);
  assert.equal(await map.get("n"), 5);
});

test("listings are complete and sorted across pages", async (t) => {
  const map = await newMap(t);
  const base = BigInt(2) ** BigInt(60);
  const entries = Array.from({ length: 2500 }, (_, index) => [`k${index}`, base + BigInt(index)]);
  const keys = entries.map(([key]) => key);
  await map.setMany(entries);
  const revision = await map.set("large", "x".repeat(100000));
  assert.deepEqual((await collect(map.keys({ prefix: "k" }))).sort(), [...keys].sort());
  assert.deepEqual(await collect(map.keys({ order: "key" })), [...keys, "large"].sort());
  assert.deepEqual(await collect(map.keys({ order: "value", reverse: true })), [...keys].reverse());
  assert.deepEqual(await collect(map.items({ prefix: "l" })), [{ key: "large", value: "x".repeat(100000), revision }]);
  const [item] = await collect(map.items({ prefix: "k2499" }));
  assert.equal(item.revision, (await map.entry("k2499")).revision);
});

test("a value of another type fails only its own call", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique());
  await kv.map(map.name, kvd.text).setMany({ bad: "{", good: "1" });
  const [bad, good] = await Promise.allSettled([map.get("bad"), map.get("good")]);
  assert.deepEqual([bad.reason.name, bad.reason.key, good.value], ["DecodeError", "bad", 1]);
  await assert.rejects(collect(map.items()), kvd.DecodeError);
  const skipped = [];
  assert.equal((await collect(map.items({ onInvalid: ({ key }) => skipped.push(key) }))).length, 1);
  assert.deepEqual(skipped, ["bad"]);
});

test("bad arguments reject their call, and leave the connection open", async (t) => {
  const kv = await client(t);
  kv.on("disconnect", (_, reason) => assert.equal(reason, "The client was closed."));
  const map = kv.map(unique());
  const circular = {};
  circular.self = circular;
  const cases = [
    [map.get(""), /empty/], [map.get(42), /must be a string/], [map.get("\ud800"), /surrogate/],
    [map.get("k".repeat(70000)), /key exceeds/], [map.getMany("abc"), /list of keys/],
    [map.get("k", { read: "newest" }), /read level/], [map.get("k", { timeout: NaN }), /timeout/],
    [map.get("k", { touch: 0 }), /ttl/], [map.get("k", { signal: {} }), /AbortSignal/],
    [map.set("k", undefined), /cannot represent/], [map.set("k", circular), /circular/],
    [map.set("k", 1, { ttl: -1 }), /ttl/], [map.touch("k", Infinity), /ttl/],
    [map.set("k", 1, { if: "yes" }), /revision/], [map.set("k", 1, { concern: 0 }), /concern/],
    [map.setMany("ab"), /entries/], [map.setMany(["ab"]), /entries/],
    [map.increment("k", 0.5), /safe integer/], [map.increment("k", BigInt(2) ** BigInt(63)), /64-bit/],
    [map.setAt("k", "a", 1), /pointer/i], [map.getAt("k", "/".repeat(70000)), /too long/],
    [map.batch([{ op: "get", key: "k" }]), /atomic/], [map.configure({ mode: "fast" }), /mode/],
    [map.send("k", "not a type!", 1), /type/], [map.handle("not a type!", () => 1), /type/],
    [kv.map("m", kvd.text).set("k", 1), /string/], [kv.map("m", kvd.bytes).set("k", "1"), /Buffer/],
    [map.delete("k", { ttl: 1, renew: false, read: "committed" }).then(() => map.get("")), /empty/],
    [map.get("k", { ttl: 1, if: "absent", concern: 2, max: 1 }).then(() => map.get("")), /empty/],
  ];
  await Promise.all(cases.map(([call, message]) => assert.rejects(call, message)));
  await assert.rejects(map.setMany({ ["k".repeat(20000)]: 1, short: 2 }), (error) => error.errors.size === 1);
  assert.equal(await map.get("short", null), 2);
  assert.throws(() => kv.map("no spaces"), TypeError);
  assert.throws(() => new kvd.Client({ nodes: "kvd://localhost:3000" }), /HOST:PORT/);
  await assert.rejects(kvd.connect({ nodes: process.env.KVD_HTTP }), /not a kvd peer port/);
  await assert.rejects(client(t, { tls: true }), /TLS failed: The node does not use TLS/);
});

test("the steps of a batch can be reused while it is pending", async (t) => {
  const map = await newMap(t);
  await map.configure({ mode: "atomic" });
  const steps = [{ op: "increment", key: "n" }];
  const results = map.batch(steps);
  steps.pop().op = "get";
  assert.equal((await results)[0].sum, 1);
});

test("a time to live in place of the options is rejected", async (t) => {
  const map = await newMap(t);
  await assert.rejects(map.set("k", 1, 60), /options must be an object/);
  await assert.rejects(map.set("k", 1, "EX", 60), /options must be an object/);
  assert.equal(await map.get("k"), undefined);
});

test("a client rejects options that it does not know", () => {
  assert.throws(() => new kvd.Client({ url: process.env.KVD_PEER }).close(), /Unknown option "url"/);
  assert.throws(() => new kvd.Client([process.env.KVD_PEER]).close(), /nodes:/);
});

test("a codec that returns wider elements than bytes is rejected", async (t) => {
  const map = await newMap(t, { encode: (value) => Float32Array.from(value), decode: (data) => data });
  await assert.rejects(map.set("k", [1.5]), /Uint8Array/);
});

test("texts of every length and alphabet can share a frame", async (t) => {
  const map = await newMap(t, kvd.text);
  // The client stops encoding texts together for some frames after one that is not ASCII.
  for (const [key, letter] of [["k", "x"], ["k", "é"], ["ключ", "x"], ["k", "x😀"]]) {
    for (let frame = 0; frame < 70; frame++) await map.getMany(["a", "b", "c", "d"]);
    const pairs = Array.from({ length: 450 }, (_, index) => [key + index, letter.repeat((7 * index) % 450)]);
    await Promise.all([map.get("a"), map.setMany(pairs, { ttl: 60000 }), map.increment("n")]);
    assert.deepEqual(await map.getMany(pairs.map(([name]) => name)), pairs.map(([, value]) => value));
  }
});

test("a call rejects options that it does not know, such as those of node-redis", async (t) => {
  const map = await newMap(t);
  await assert.rejects(map.set("k", 1, { EX: 60 }), /Unknown option "EX"/);
  await assert.rejects(map.setMany({ k: 1 }, { TTL: 60 }), /Unknown option "TTL"/);
  await assert.rejects(map.increment("k", 1, { maximum: 0 }), /Unknown option "maximum"/);
  await assert.rejects(map.batch([{ op: "set", key: "k", value: 1, NX: true }]), /Unknown option "NX"/);
  assert.equal(await map.get("k"), undefined);
});

test("no write ignores an option that would change its effect", async (t) => {
  const kv = await client(t);
  const [map, log] = [kv.map(unique()), kv.log(unique())];
  await map.set("k", { a: 1, b: 2 });
  for (const call of [
    () => map.set("k", 5, { at: "/a" }),
    () => map.delete("k", { at: "/a" }),
    () => map.merge("k", { c: 3 }, { at: "/a" }),
    () => map.delete("k", { max: 0 }),
    () => map.batch([{ op: "delete", key: "k", revision: "1-1-1" }]),
    () => map.batch([{ op: "delete", key: "k" }], { sync: true }),
    () => map.batch([{ op: "delete", key: "k" }], { if: "absent" }),
    () => map.send("k", "type", 1, { sync: true, timeout: 50 }),
    () => map.lock("lock", { concern: "synced" }),
    () => map.configure({}, { mode: "cache" }),
    () => log.append(1, { sync: true }),
    () => log.append(1, { ttl: 1000 }),
    () => log.delete({ before: 5 }),
    () => log.configure({ keep: {} }, { age: 1000 }),
  ]) {
    await assert.rejects(call(), { name: "TypeError", message: /option/ }, String(call));
  }
  assert.deepEqual(await map.get("k"), { a: 1, b: 2 });
});

test("logging a client or a map does not reveal the token", async (t) => {
  const kv = await client(t, { token: "secret-token" });
  for (const object of [kv, kv.map(), kv.log("log")]) {
    assert.doesNotMatch(inspect(object, { depth: null }), /secret-token/);
    assert.doesNotMatch(JSON.stringify(object), /secret-token/);
  }
});

test("texts that are read together are current, and decoded as UTF-8 at every offset", async (t) => {
  const map = await newMap(t, kvd.text);
  const keys = Array.from({ length: 70 }, (_, index) => `k${index}`);
  for (const letter of ["a", "b", "é"]) {
    const values = keys.map((_, index) => `${"x".repeat(index)}${letter}`.padEnd(66, "x"));
    await map.setMany(keys.map((key, index) => [key, values[index]]));
    assert.deepEqual(await map.getMany(keys.slice(0, 2)), values.slice(0, 2));
    assert.deepEqual(await map.getMany(keys), values);
  }
});

test("the settings for leases and reads are stored", async (t) => {
  const map = await newMap(t);
  const [defaults, changes] = [await map.settings(), { lease: true, read: "committed", cacheControl: "max-age=60" }];
  assert.deepEqual(await map.configure(changes), { ...defaults, ...changes });
  assert.deepEqual(await map.updateSettings({ read: null, cacheControl: null }), { ...defaults, lease: true });
});

test("if: undefined is no condition again once the missing key has been found or written", async (t) => {
  const [kv, other] = [await client(t), await client(t)];
  const name = unique();
  const [map, elsewhere] = [kv.map(name), other.map(name)];
  const creations = {
    set: (key) => map.set(key, 1),
    setMany: (key) => map.setMany([[key, 1]]),
    forwarded: (key) => map.set(key, 1, { if: undefined }),
    found: (key) => elsewhere.set(key, 1).then(() => map.entry(key, { read: "linearizable" })),
  };
  for (const [key, create] of Object.entries(creations)) {
    assert.equal(await map.entry(key), undefined);
    await create(key);
    await map.set(key, 2, { if: undefined });
    assert.equal(await map.get(key), 2);
  }
});

test("of callers that find a key missing together, only one creates it", async (t) => {
  const map = (await client(t)).map(unique());
  const create = async (value) => map.set("key", value, { if: (await map.entry("key"))?.revision });
  const results = await Promise.allSettled([1, 2, 3].map(create));
  assert.equal(results.filter(({ status }) => status === "fulfilled").length, 1);
});

test('a revision or else "absent" protects a key that the same client has created since', async (t) => {
  const map = await newMap(t);
  const entry = await map.entry("key");
  await map.set("key", 1);
  await assert.rejects(map.set("key", 2, { if: entry?.revision ?? "absent" }), kvd.ConditionFailedError);
});
