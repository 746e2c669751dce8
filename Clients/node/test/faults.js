/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { getEventListeners } = require("node:events");
const { test } = require("node:test");
const { client, kvd, newMap, program, proxy, times, unique, until } = require("./support");

test("concurrent calls share a write, and each gets its own reply", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, link.options);
  await times(200, (index) => map.set(`${index}`, index));
  link.writes = 0;
  assert.deepEqual(await times(200, (index) => map.get(`${index}`)), await times(200, (index) => index));
  assert.ok(link.writes < 10, `${link.writes} writes`);
});

test("replies may arrive in chunks of any size", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.text, { ...link.options, verifyReplies: true });
  const values = ["a", "b".repeat(300), "c".repeat(5000)];
  await times(3, (index) => map.set(`${index}`, values[index]));
  let sent = Promise.resolve();
  link.onReply = (chunk, socket) => {
    for (let at = 0; at < chunk.length; at += 7) {
      sent = sent.then(() => socket.write(chunk.subarray(at, at + 7))).then(() => new Promise(setImmediate));
    }
  };
  assert.deepEqual(await times(3, (index) => map.get(`${index}`)), values);
});

test("a damaged reply is detected on request, and the call is retried", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.text, { ...link.options, verifyReplies: true });
  const forward = link.onReply;
  for (const value of ["intact", "intact".repeat(50000)]) {
    await map.set("k", value);
    link.onReply = (chunk, socket) => {
      if (chunk.includes("intact")) {
        chunk.write("broken", chunk.indexOf("intact"));
        link.onReply = forward;
      }
      forward(chunk, socket);
    };
    assert.ok((await map.get("k")) === value);
  }
});

test("calls on one key keep their order in a burst, and do not delay other keys", async (t) => {
  const map = await newMap(t);
  let finished = 0;
  const calls = times(3000, (index) => map.set("hot", index).then(() => finished++));
  const [last, before] = await Promise.all([map.get("hot"), map.get("other").then(() => finished)]);
  await calls;
  assert.deepEqual([last, before < 2000], [2999, true]);
});

test("an aborted or timed out call never gives its reply to another", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, link.options);
  await map.setMany({ a: "a", b: "b", c: "c" });
  const release = link.hold();
  const controller = new AbortController();
  const aborted = assert.rejects(map.get("a", { signal: controller.signal }), { name: "AbortError" });
  await Promise.all([
    assert.rejects(map.get("b", { timeout: 50 }), kvd.UnavailableError),
    assert.rejects(map.increment("n", 1, { timeout: 50 }), kvd.UnknownOutcomeError),
  ]);
  controller.abort();
  await aborted;
  const later = map.get("c");
  release();
  assert.equal(await later, "c");
});

test("a write that is aborted or times out before it is sent is never applied", async (t) => {
  const link = await proxy(t);
  link.isRefusing = true;
  const kv = new kvd.Client(link.options);
  const map = kv.map(unique());
  await assert.rejects(map.set("a", 1, { timeout: 50 }), kvd.UnavailableError);
  await assert.rejects(map.set("b", 1, { signal: AbortSignal.timeout(20) }), { name: "TimeoutError" });
  await assert.rejects(map.set("c", 1, { signal: AbortSignal.abort() }), { name: "AbortError" });
  link.isRefusing = false;
  assert.deepEqual(await map.getMany([..."abc"]), [undefined, undefined, undefined]);
  await kv.close();
});

test("a shared signal has one listener, and none afterwards", async (t) => {
  const map = await newMap(t);
  const { signal } = new AbortController();
  const calls = times(100, () => map.get("k", { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await calls;
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("a connection that stays open but silent is replaced", async (t) => {
  const link = await proxy(t);
  const kv = await client(t, link.options);
  const reasons = [];
  const release = link.hold();
  kv.once("disconnect", (_, reason) => reasons.push(reason) && release());
  assert.equal(await kv.map(unique()).increment("n"), 1);
  assert.deepEqual(reasons, ["The node does not respond."]);
});

test("a silent node is left even if every call has timed out long before", async (t) => {
  const link = await proxy(t);
  const kv = await client(t, link.options);
  const release = link.hold();
  let reason;
  kv.once("disconnect", (_, text) => (reason = text));
  await assert.rejects(kv.map(unique()).get("k", { timeout: 10 }), kvd.UnavailableError);
  await until(() => reason);
  release();
  assert.equal(reason, "The node does not respond.");
});

test("a page of a load balancer delays the calls of a client that has been connected", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t, kvd.json, link.options);
  const forward = link.onReply;
  let pages = 0;
  link.onReply = (_, socket) => {
    if (++pages === 3) link.onReply = forward;
    socket.end("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nmaintenance");
  };
  assert.equal(await map.increment("n"), 1);
});

test("close waits for pending calls, and rejects later ones", async (t) => {
  const kv = await client(t);
  const map = kv.map(unique());
  const pending = map.increment("n");
  await Promise.all([kv.close(), kv.close()]);
  assert.equal(await pending, 1);
  await assert.rejects(map.get("n"), { name: "UnavailableError", message: /closed/ });
});

test("a process exits by itself, but not before its calls are done", async () => {
  const result = await program(`
    const map = new kvd.Client({ nodes }).map("${unique()}");
    await map.lock("lock");
    for await (const change of map.changes()) break;
    (await map.replica()).close();
    await map.handle("add", () => 1, { signal: AbortSignal.timeout(20) });
    map.increment("n", 1, { timeout: Infinity }).then(console.log);`);
  assert.deepEqual(result, { code: 0, stdout: "1\n", stderr: "" });
});

test("a listener that throws does not stop the client or a replica", async () => {
  const result = await program(`
    process.on("uncaughtException", (error) => console.log(error.message));
    const kv = new kvd.Client({ nodes }).on("connect", () => { throw new Error("connect"); });
    const map = kv.map("${unique()}");
    const replica = await map.replica();
    replica.on("change", ({ value }) => {
      if (value === 1) map.set("k", 2); else kv.close();
      throw new Error("change " + value);
    });
    await map.set("k", 1);`);
  assert.deepEqual(result, { code: 0, stdout: "connect\nchange 1\nchange 2\n", stderr: "" });
});

test("the options of a call can be reused while it is pending", async (t) => {
  const map = await newMap(t);
  const options = {};
  const sum = map.increment("n", 1, options);
  options.signal = new AbortController().signal;
  assert.equal(await sum, 1);
});

test("calls work while a test of the application has replaced the timers", async () => {
  const { stdout, stderr } = await program(`
    const fake = () => ({ ref() {}, unref() {} });
    for (const target of [globalThis, require("node:timers")]) target.setTimeout = target.setImmediate = fake;
    console.log(await (await kvd.connect({ nodes })).map().get("missing"));`);
  assert.equal(stdout, "undefined\n", stderr);
});

test("new operations wait for those in flight, but not for slow ones", async () => {
  const { Pacer } = require("../dist/pacer");
  const sent = [];
  const paced = { inFlight: 20, queued: 0, flush: () => sent.push(paced.queued) && (paced.queued = 0) };
  const pacer = new Pacer(paced);
  const submit = (count) => {
    paced.queued += count;
    pacer.noteQueued();
  };
  const setInFlight = (count) => (paced.inFlight = count);
  submit(10);
  assert.ok(pacer.isDelaying);
  // The callers of the last replies join the group, even after several promise jobs.
  setInFlight(0);
  pacer.schedule();
  for (let job = 0; job < 20; job++) await Promise.resolve().then(() => submit(1));
  await until(() => sent.length === 1);
  setInFlight(30);
  submit(1);
  submit(63);
  assert.ok(!pacer.isDelaying);
  await until(() => sent.length === 2);
  submit(1);
  await until(() => sent.length === 3);
  submit(1);
  assert.deepEqual([sent, pacer.isDelaying], [[30, 64, 1], false]);
});
