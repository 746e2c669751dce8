/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, collect, kvd, proxy, times, unique, until } = require("./support");

async function newQueue(t, settings, options) {
  const kv = await client(t, options);
  const queue = kv.log(unique()).queue("g");
  await queue.create(settings);
  return { kv, queue };
}

const summary = (jobs) => jobs.map(({ position, attempt, value }) => [position, attempt, value]);

test("a job is retried until it is dead, and can be requeued", async (t) => {
  const { queue } = await newQueue(t, { attempts: 2, timeout: 60000 });
  assert.deepEqual(await queue.status(),
    { timeout: 60000, attempts: 2, trim: true, backlog: 0, taken: 0, age: 0, dead: 0 });
  await queue.add("a");
  const [first] = await queue.take();
  assert.deepEqual([await first.touch(), await queue.take({ wait: 20 }), await first.retry(50)], [true, [], true]);
  const [second] = await queue.take({ wait: 10000 });
  assert.deepEqual([await first.done(), await first.touch(1), await second.retry()], [false, false, true]);
  assert.deepEqual(summary(await collect(queue.deadLetters())), [[1, 2, "a"]]);
  await assert.rejects(queue.discard(1), TypeError);
  assert.equal(await queue.requeue(), 1);
  await assert.rejects(queue.take({ concern: "synced" }), /data-dir/);
  const [third] = await queue.take();
  await assert.rejects(third.done({ concern: "synced" }), /data-dir/);
  assert.equal(await third.done(), true);
  await queue.delete();
  await assert.rejects(queue.take(), { status: 404 });
});

test("values arrive unchanged, and an invalid one affects no other", async (t) => {
  const { kv, queue } = await newQueue(t);
  const values = ["1", "", null, BigInt("1180591620717411303424"), { a: [{}], value: '\\"}]é', base64: true }];
  const raw = kv.log(queue.log.name, kvd.bytes).queue("raw");
  await raw.create();
  await raw.add(Buffer.of(255));
  await raw.add(Buffer.from('"text"'));
  for (const value of values) await queue.add(value);
  const [invalid, ...jobs] = await queue.take({ limit: 10 });
  assert.deepEqual(jobs.map(({ value }) => value), ["text", ...values]);
  assert.throws(() => invalid.value, kvd.DecodeError);
  assert.deepEqual((await raw.take())[0].value, Buffer.of(255));
  await assert.rejects(raw.done(jobs), /another queue/);
});

test("hundreds of waiting workers get one job each", async (t) => {
  const { queue } = await newQueue(t);
  const waiting = times(300, () => queue.take({ wait: 20000 }));
  await times(300, (index) => queue.add(index));
  const jobs = (await waiting).flat();
  assert.equal(new Set(jobs.map(({ value }) => value)).size, 300);
  await jobs[280].retry();
  await queue.take();
  assert.deepEqual(summary(await queue.done(jobs)), summary([jobs[280]]));
  assert.equal((await queue.status()).backlog, 1);
});

test("dead letters are listed and discarded beyond one page", async (t) => {
  const { queue } = await newQueue(t, { attempts: 1 });
  await times(300, (index) => queue.add(index));
  await times(2, () => queue.take({ limit: 256, ttl: 1 }));
  await until(async () => (await queue.status()).dead === 300);
  assert.equal((await collect(queue.deadLetters())).length, 300);
  assert.deepEqual([await queue.discard({ limit: 2 }), await queue.discard()], [2, 298]);
});

test("a take whose reply is lost loses no job", async (t) => {
  const link = await proxy(t);
  const { queue } = await newQueue(t, {}, link.options);
  await queue.add("a");
  const forward = link.onReply;
  link.onReply = (chunk, socket) => {
    if (!chunk.includes("ticket")) return forward(chunk, socket);
    link.onReply = forward;
    return socket.destroy();
  };
  assert.deepEqual(summary(await queue.take()), [[1, 1, "a"]]);
  assert.equal(link.onReply, forward);
});

test("an aborted take gives its jobs back, and closing ends a take", async (t) => {
  const { kv, queue } = await newQueue(t);
  const controller = new AbortController();
  const aborted = queue.take({ wait: Infinity, signal: controller.signal });
  await queue.status();
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  await queue.add("a");
  await until(async () => (await queue.status()).taken === 1);
  assert.deepEqual(summary(await queue.take({ wait: 10000 })), [[1, 2, "a"]]);
  const ended = assert.rejects(queue.take({ wait: Infinity }), kvd.UnavailableError);
  await queue.status();
  await Promise.all([kv.close(), ended]);
});
