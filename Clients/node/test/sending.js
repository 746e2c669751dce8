/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { client, newMap, proxy, times, until } = require("./support");

test("a handler for all types gets those that have no handler of their own", async (t) => {
  const map = await newMap(t);
  map.handle("own", ({ type }) => `own ${type}`);
  assert.equal(await map.send("k", "own"), "own own");
  map.handle(({ type, body }) => [type, body]);
  for (const body of ["a\nb", { n: 1 }, null]) {
    assert.deepEqual(await map.send("k", "other", body), ["other", body]);
  }
  assert.deepEqual([await map.send("k", "empty"), await map.send("k", "own")], [["empty", null], "own own"]);
  map.handle("other", () => "taken over");
  await until(async () => (await map.send("k", "other")) === "taken over");
});

test("requests without an answer return at once, arrive in order, and are bounded", async (t) => {
  const link = await proxy(t);
  const map = await newMap(t);
  const [remote, seen] = [(await client(t, link.options)).map(map.name), []];
  map.handle("t", ({ body }) => void seen.push(body));
  await map.send("k", "t", 0);
  const release = link.hold();
  for (let count = 1; count <= 50; count++) await remote.send("k", "t", count, { answer: "none" });
  await until(() => seen.length === 51);
  assert.deepEqual(seen, await times(51, (index) => index));
  const stop = new AbortController();
  const options = { answer: "none", signal: stop.signal };
  let returned = 0;
  const sends = times(4100, () => remote.send("k", "nobody", 1, options).then(() => returned++));
  await until(() => returned > 0);
  assert.equal(returned, 4096 - 50);
  stop.abort();
  release();
  await sends;
  await assert.rejects(remote.send("k", "t", 1, { answer: "never" }), TypeError);
  await assert.rejects(remote.send("k", "t", 1, { answer: "none", timeout: -1 }), RangeError);
});
