/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { test } = require("node:test");
const { client, kvd, nodes, unique } = require("./support");

/** An HTTP proxy that serves the node under /kv. `statuses` are its responses to the next upgrades. */
async function ingress(t, statuses = []) {
  const server = http.createServer((_, response) => response.writeHead(404).end());
  server.on("upgrade", ({ url, headers }, socket) => {
    socket.on("error", () => socket.destroy());
    const status = url.startsWith("/kv/") ? statuses.shift() : 404;
    if (status) return void socket.end(`HTTP/1.1 ${status} No\r\nContent-Length: 0\r\n\r\n`);
    http.get(`http://${process.env.KVD_HTTP}${url.slice(3)}`, { headers }).on("upgrade", (_, upstream) => {
      socket.write("HTTP/1.1 101 Switching Protocols\r\nConn");
      setImmediate(() => socket.write("ection: Upgrade\r\nUpgrade: kvd\r\n\r\n"));
      upstream.on("error", () => socket.destroy()).pipe(socket).on("close", () => upstream.destroy()).pipe(upstream);
    });
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

test("keys pass an HTTP proxy with a path prefix unchanged, after its passing errors", async (t) => {
  const remote = await client(t, { nodes: `${await ingress(t, [502, 503])}/kv/`, discovery: false });
  const map = remote.map(unique());
  const keys = ["../users/ada", "a//b", "%2F", "?#", "."];
  await map.setMany(keys.map((key) => [key, key]));
  assert.deepEqual(await (await client(t)).map(map.name).getMany(keys), keys);
});

test("an address that cannot work fails with the reason", async (t) => {
  await assert.rejects(client(t, { nodes: `${await ingress(t)}/other` }), /status 404. It requires kvd 0.5.0/);
  await assert.rejects(client(t, { nodes: `${await ingress(t, [401])}/kv` }), { code: "unauthenticated" });
  await assert.rejects(client(t, { nodes: `http://${nodes}` }), /not an HTTP port/);
  await assert.rejects(client(t, { cluster: "another", timeout: 500 }), /another name/);
  assert.throws(() => new kvd.Client({ nodes: `http://${nodes}`, tls: true }), /Use https/);
  const hidesPassword = ({ message }) => !message.includes("secret");
  assert.throws(() => new kvd.Client({ nodes: `http://ada:secret@${nodes}` }), hidesPassword);
});
