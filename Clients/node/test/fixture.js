/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { startServer } = require("kvd-client/testing");
const { kvd, nodes, program, times, until } = require("./support");

async function start(t, options) {
  const server = await startServer(options);
  t.after(() => server.stop());
  return server;
}

const isGone = (url) => fetch(url).then(() => false, () => true);

test("each server is private, whatever the environment says", async (t) => {
  process.env.KVD_JOIN = nodes;
  const [first, second] = await times(2, () => start(t));
  await (await first.connect()).map().set("k", 1);
  assert.equal(await (await second.connect()).map().get("k"), undefined);
  assert.equal(await (await fetch(`${first.url}/k`)).text(), "1");
  assert.match(`${first.url} ${first.nodes}`, /^http:\/\/127.0.0.1:\d+ 127.0.0.1:\d+$/);
  const kv = await first.connect();
  await first[Symbol.asyncDispose]();
  await assert.rejects(kv.ping(), kvd.UnavailableError);
  assert.ok(await isGone(first.url));
});

test("a server that cannot start says why", async () => {
  await assert.rejects(startServer({ binary: "/nonexistent/kvd" }), /set KVD_BINARY/);
  await assert.rejects(startServer({ args: ["--memory", "much"] }), /much/);
});

test("a server ends with its process, even if that is killed", async () => {
  for (const end of ["", 'process.kill(process.pid, "SIGKILL")']) {
    const { stdout, stderr } = await program(`
      const { url } = await require(${JSON.stringify(require.resolve("kvd-client/testing"))}).startServer();
      require("node:fs").writeSync(1, url);
      ${end}`);
    assert.match(stdout, /^http/, stderr);
    await until(() => isGone(stdout));
  }
});

test("one caller fills a new cluster, and another takes over if it fails", async (t) => {
  const server = await start(t);
  let fills = 0;
  const restore = async () => {
    const kv = await server.connect();
    const fill = () => (++fills === 1 ? Promise.reject("failed") : kv.map().set("k", 1));
    return kv.restoreIfNew(fill).catch((error) => error);
  };
  assert.deepEqual((await times(4, restore)).sort(), ["failed", false, false, true]);
  assert.deepEqual([await restore(), fills], [false, 2]);
});
