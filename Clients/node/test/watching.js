/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { startServer } = require("kvd-client/testing");
const { client, collect, kvd, newMap, next, program, proxy, times, unique, until } = require("./support");

/** The events up to and including `synced`. */
async function untilSynced(changes) {
  const events = [];
  for await (const event of changes) if (events.push(event) && event.type === "synced") break;
  return events;
}

const summary = (events) => events.map(({ type, key }) => `${type} ${key || ""}`.trim()).sort();

test("a loop continues after the cursor of any event", async (t) => {
  const map = await newMap(t);
  await map.setMany(Array.from({ length: 20 }, (_, index) => [`k${index}`, index]));
  const events = await untilSynced(map.changes());
  const other = (await client(t)).map(map.name);
  for (const index of [0, 7, 19]) {
    const rest = await untilSynced(other.changes({ from: events[index].cursor }));
    // A cursor within the listing may start over, if the node has forgotten deletions.
    if (rest[0].type !== "reset") assert.deepEqual(summary(rest), summary(events.slice(index + 1)));
  }
  await Promise.all([map.delete("k1"), map.set("k2", "new"), map.set("k20", 20)]);
  const later = await untilSynced(other.changes({ from: events[20].cursor }));
  assert.deepEqual(summary(later), ["delete k1", "set k2", "set k20", "synced"]);
  const last = await untilSynced(other.changes({ from: later[0].cursor }));
  assert.deepEqual(summary(last), summary(later.slice(1)));
});

test("a cursor that does not fit is rejected, or causes a reset", async (t) => {
  const map = await newMap(t);
  await map.set("old", 1);
  const [{ cursor }] = await untilSynced(map.changes({ from: "now" }));
  await assert.rejects(map.changes({ from: cursor.slice(0, -8) }).next(), /cursor of a change/);
  await assert.rejects(map.changes({ from: cursor, prefix: "a" }).next(), /another map or prefix/);
  await assert.rejects(map.changes({ from: cursor, tracksKeys: true }).next(), /cannot be combined/);
  await map.configure({ mode: "atomic" });
  await map.set("new", 1);
  const events = await untilSynced(map.changes({ from: cursor }));
  assert.deepEqual(events.map(({ type }) => type), ["reset", "set", "synced"]);
  assert.deepEqual(await untilSynced(map.changes({ from: events[0].cursor })), events);
});

test("loops and replicas tell new keys from updates", async (t) => {
  const map = await newMap(t);
  await map.set("old", null);
  const [changes, replica, types, news] = [map.changes({ from: "now", tracksKeys: true }), await map.replica(), [], []];
  replica.on("change", ({ type }) => types.push(type));
  assert.equal((await next(changes)).type, "synced");
  for (const [key, value] of [["old", 1], ["new", 1], ["new", 2], ["new"], ["new", 3]]) {
    await (value ? map.set(key, value) : map.delete(key));
    news.push((await next(changes)).isNew);
    await until(() => types.length === news.length);
  }
  assert.deepEqual(news, [false, true, false, undefined, true]);
  assert.deepEqual(types, ["update", "add", "update", "remove", "add"]);
});

test("a replica is stale after a suspension, until its owners have confirmed it", async () => {
  const { stdout, stderr } = await program(`
    const replica = await (await kvd.connect({ nodes })).map("${unique()}").replica();
    const settle = async () => {
      while (replica.isStale) await require("node:timers/promises").setTimeout(5);
    };
    await settle();
    const { now } = Date;
    Date.now = () => now() + 30000;
    console.log(replica.isStale);
    await settle();
    replica[Symbol.dispose]();`);
  assert.deepEqual([stdout, stderr], ["true\n", ""]);
});

test("a reply from before a suspension does not make a replica current", async (t) => {
  // With one core, a single reply covers all partitions.
  const server = await startServer();
  t.after(() => server.stop());
  const link = await proxy(t, server.nodes);
  const map = (await server.connect()).map(unique());
  const replica = await (await client(t, link.options)).map(map.name).replica();
  const [forward, held] = [link.onReply, []];
  link.onReply = (...reply) => held.push(reply);
  await map.set("k", "marker");
  await until(() => held.some(([chunk]) => chunk.includes("marker")));
  const { now } = Date;
  Date.now = () => now() + 30000;
  t.after(() => (Date.now = now));
  const wasStale = new Promise((resolve) => replica.once("change", () => resolve(replica.isStale)));
  link.onReply = forward;
  for (const reply of held) forward(...reply);
  assert.equal(await wasStale, true);
});

test("a log is read to its end, however it grows meanwhile", async (t) => {
  const log = (await client(t)).log(unique());
  assert.deepEqual(await collect(log.messages({ follow: false })), []);
  await times(2500, (index) => log.append(index));
  let count = 0;
  for await (const { position } of log.messages({ follow: false })) {
    if (++count % 500 === 1) await log.append("later");
    assert.equal(position, count);
  }
  assert.equal(count, 2500);
  const counts = [{ last: 2 }, { from: 2505 }, { from: 9999 }, { from: "now" }].map(async (start) =>
    (await collect(log.messages({ ...start, follow: false }))).length);
  assert.deepEqual(await Promise.all(counts), [2, 1, 0, 0]);
  const link = Object.assign(await proxy(t), { isRefusing: true });
  const unreachable = new kvd.Client({ ...link.options, timeout: 50 }).log("l");
  await assert.rejects(collect(unreachable.messages({ follow: false })), kvd.UnavailableError);
});
