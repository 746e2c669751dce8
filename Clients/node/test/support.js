/* eslint-env node */
// Tests/EndToEndTests/test_node_library.py runs these tests, and sets KVD_PEER and KVD_HTTP to a node's addresses.
"use strict";

const { execFile } = require("node:child_process");
const { once } = require("node:events");
const net = require("node:net");
const { setTimeout: delay } = require("node:timers/promises");
const kvd = require("..");

const nodes = process.env.KVD_PEER;
let names = 0;
const unique = () => `node-${process.pid}-${++names}`;

/** A client that is closed at the end of the test. */
async function client(t, options = {}) {
  const kv = await kvd.connect({ nodes, ...options });
  t.after(() => kv.close());
  return kv;
}

async function newMap(t, codec, options) {
  return (await client(t, options)).map(unique(), codec);
}

async function until(condition) {
  for (const deadline = Date.now() + 20000; !(await condition()); await delay(5)) {
    if (Date.now() > deadline) throw new Error(`Not within 20 s: ${condition}`);
  }
}

async function collect(iterable) {
  const result = [];
  for await (const item of iterable) result.push(item);
  return result;
}

const times = (count, action) => Promise.all(Array.from({ length: count }, (_, index) => action(index)));
const next = async (iterator) => (await iterator.next()).value;

/** A TCP proxy to the node. `onReply(chunk, socket)` forwards what the node sends; replace it to inject faults. */
async function proxy(t, target = nodes) {
  const [host, port] = target.split(":");
  const sockets = new Set();
  const control = {
    writes: 0,
    sent: [],
    isRefusing: false,
    refusals: 0,
    onReply: (chunk, socket) => socket.write(chunk),
    disconnect: () => sockets.forEach((socket) => socket.destroy()),
  };
  const server = net.createServer({ noDelay: true }, (socket) => {
    if (control.isRefusing) {
      control.refusals++;
      return void socket.destroy();
    }
    const upstream = net.connect({ host, port, noDelay: true });
    sockets.add(socket);
    socket.on("data", (chunk) => ++control.writes && control.sent.push(chunk)).pipe(upstream);
    upstream.on("data", (chunk) => control.onReply(chunk, socket));
    socket.on("error", () => socket.destroy()).on("close", () => upstream.destroy());
    upstream.on("error", () => socket.destroy()).on("close", () => socket.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  server.unref();
  t.after(() => server.close());
  control.options = { nodes: `127.0.0.1:${server.address().port}`, discovery: false };
  /** Holds back replies until the returned function is called. */
  control.hold = () => {
    const [forward, held] = [control.onReply, []];
    control.onReply = (...reply) => held.push(reply);
    return () => {
      control.onReply = forward;
      for (const reply of held) forward(...reply);
    };
  };
  /** Closes the connection instead of forwarding the next reply. */
  control.loseReply = () => {
    const forward = control.onReply;
    control.onReply = (_, socket) => {
      control.onReply = forward;
      socket.destroy();
    };
  };
  return control;
}

/** Runs the body of an async function in a new process, with `kvd` and `nodes` in scope. */
function program(body) {
  const prelude = `const kvd = require(${JSON.stringify(require.resolve(".."))}), nodes = "${nodes}";`;
  return new Promise((resolve) => {
    const done = (error, stdout, stderr) => resolve({ code: error ? error.code : 0, stdout, stderr });
    execFile(process.execPath, ["-e", `${prelude} (async () => { ${body} })()`], { timeout: 20000 }, done);
  });
}

module.exports = { client, collect, kvd, newMap, next, nodes, program, proxy, times, unique, until };
