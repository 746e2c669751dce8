/* eslint-env node */
// The scenario driver, as specified in Clients/README.md.
"use strict";

const { createInterface } = require("node:readline");
const kvd = require("..");
const { clientOptions } = require("./options");

const kv = new kvd.Client(clientOptions);
const map = (request) => kv.map(request.map, kvd.text);
const log = (request) => kv.log(request.log, kvd.text);
const orNull = (value) => (value === undefined ? null : value);
const write = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);
const replicas = new Map();
const locks = new Map();

const operations = {
  get: (r) => map(r).get(r.key, { read: r.read, touch: r.ttl }),
  set: (r) => map(r).set(r.key, r.value, { ttl: r.ttl, concern: r.concern, if: r.if }),
  delete: (r) => map(r).delete(r.key),
  increment: async (r) => String(await map(r).increment(r.key, BigInt(r.by), { max: r.max && BigInt(r.max) })),
  get_many: (r) => map(r).getMany(r.keys),
  set_many: (r) => map(r).setMany(r.values),
  merge: async (r) => void (await map(r).merge(r.key, r.patch)),
  configure: async (r) => void (await map(r).configure({ mode: r.mode })),
  touch: (r) => map(r).touch(r.key, r.ttl),
  delete_prefix: (r) => map(r).deletePrefix(r.prefix),
  append: (r) => log(r).append(r.value),
  send: (r) => map(r).send(r.key, r.type, r.value, { codec: kvd.text }),
  unlock: async (r) => void (await locks.get(`${r.map}/${r.key}`).release()),
  is_held: async (r) => locks.get(`${r.map}/${r.key}`).isHeld,
  is_stale: async (r) => (await replicas.get(r.map)).isStale,
  async keys(r) {
    const keys = [];
    for await (const key of map(r).keys({ prefix: r.prefix })) keys.push(key);
    return keys;
  },
  async transfer(r) {
    const by = BigInt(r.amount);
    await map(r).batch([{ op: "increment", key: r.from, by: -by, min: 0 }, { op: "increment", key: r.to, by }]);
  },
  async follow(r) {
    for await (const { position, value, followsGap } of log(r).messages({ from: r.from })) {
      write({ id: r.id, event: { position, value, gap: followsGap } });
    }
  },
  async watch(r) {
    for await (const { key, value } of map(r).changes()) {
      if (key !== undefined) write({ id: r.id, event: { key, value: orNull(value) } });
    }
  },
  async replica(r) {
    if (!replicas.has(r.map)) replicas.set(r.map, map(r).replica());
    return Object.fromEntries(await replicas.get(r.map));
  },
  handle(r) {
    const add = (request) => (request.value = String(BigInt(request.value || 0) + BigInt(request.body)));
    return map(r).handle(r.type, add, { codec: kvd.text });
  },
  async lock(r) {
    const lock = await map(r).lock(r.key, { ttl: r.ttl, wait: Infinity });
    locks.set(`${r.map}/${r.key}`, lock);
    return lock.revision;
  },
};

function describe(error) {
  if (error instanceof kvd.PartialError) return describe([...error.errors.values()][0]);
  const { code, message, status } = error;
  if (error instanceof kvd.RefusedError) return { error: "refused", status, code, message };
  if (error instanceof kvd.UnavailableError) return { error: "unavailable", code, message };
  if (error instanceof kvd.UnknownOutcomeError) return { error: "unknown", code, message };
  throw error;
}

createInterface({ input: process.stdin })
  .on("line", (line) => {
    const request = JSON.parse(line);
    operations[request.op](request).then(
      (result) => write({ id: request.id, result: orNull(result) }),
      (error) => write({ id: request.id, ...describe(error) }),
    );
  })
  .on("close", () => kv.close());
