/* eslint-env node */
// These tests replace the clock and the random numbers of their process.
"use strict";

const assert = require("node:assert/strict");
const { performance } = require("node:perf_hooks");
const { test } = require("node:test");
const { client, proxy, times, until } = require("./support");

test("an idle client that has met a stopped node still moves to a random one", async (t) => {
  const links = await times(4, () => proxy(t));
  const nodes = links.map(({ options }) => options.nodes);
  const [first, , stopped] = links;
  stopped.isRefusing = true;
  let [now, choice] = [performance.now(), 0];
  performance.now = () => now;
  Math.random = () => choice / links.length;
  const kv = await client(t, { nodes, discovery: false });
  const homes = [];
  kv.on("connect", (name) => homes.push(nodes.indexOf(name)));

  // The client takes the next address at once, and plans a new choice within 20 s.
  kv.once("disconnect", () => (now += 1000));
  first.disconnect();
  await until(() => homes.length === 1);
  choice = 2;
  now += 20000;
  await until(() => stopped.refusals > 0);

  // The address after the stopped node would be 3.
  choice = 0;
  await until(() => (now += 100) && homes.length === 2);
  assert.deepEqual(homes, [1, 0]);
});
