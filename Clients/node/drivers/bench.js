/* eslint-env node */
// The benchmark driver, as specified in Clients/README.md.
"use strict";

const { randomBytes } = require("node:crypto");
const { given, clientOptions } = require("./options");

const [library, workload, seconds] = process.argv.slice(3);
const same = (value) => value;
const USER = { id: 1234567, name: "Ada Lovelace", email: "ada@example.com", roles: ["admin", "editor"], visits: 42 };
/** By the option `values`. `encode` and `decode` are for Redis, which has no codecs. */
const { value: VALUE, codec, isRight, encode = same, decode = same } = {
  text: { value: "x".repeat(100), codec: "text", isRight: (value) => value.length === 100 },
  binary: { value: randomBytes(1000), codec: "bytes", isRight: (value) => value.length === 1000 },
  json: { value: USER, codec: "json", isRight: ({ id }) => id === USER.id, encode: JSON.stringify, decode: JSON.parse },
}[given.values || "text"];
const KEYS = Array.from({ length: 1000 }, (_, index) => `key-${index}`);
const GROUPS = Array.from({ length: 10 }, (_, index) => KEYS.slice(100 * index, 100 * index + 100));
const PAIRS = GROUPS.map((keys) => keys.map((key) => [key, VALUE]));

const libraries = {
  async kvd() {
    const kvd = require("..");
    const client = await kvd.connect(clientOptions);
    const map = client.map("default", kvd[codec]);
    return {
      get: (key) => map.get(key),
      set: (key) => map.set(key, VALUE),
      getMany: (keys) => map.getMany(keys),
      setMany: (pairs) => map.setMany(pairs),
      decode: same,
      close: () => client.close(),
    };
  },
  async redis() {
    const { createClient, commandOptions } = require("redis");
    const client = createClient({ url: `redis://${given.redis}` });
    await client.connect();
    const options = codec === "bytes" ? [commandOptions({ returnBuffers: true })] : [];
    const encodeAll = encode === same ? same : (pairs) => pairs.map(([key, value]) => [key, encode(value)]);
    return {
      get: (key) => client.get(...options, key),
      set: (key) => client.set(key, encode(VALUE)),
      getMany: (keys) => client.mGet(...options, keys),
      setMany: (pairs) => client.mSet(encodeAll(pairs)),
      decode,
      close: () => client.quit(),
    };
  },
};

/** Returns the number of keys that were read or written. */
async function run(store) {
  const isRead = workload.startsWith("get");
  const isBulk = workload.endsWith("-100");
  const check = (value) => {
    if (!isRight(store.decode(value))) throw new Error(`Read a wrong value: ${value}`);
  };
  let calls = 0;
  let isOver = false;
  setTimeout(() => (isOver = true), 1000 * seconds);
  const task = async () => {
    while (!isOver) {
      const call = calls++;
      if (isBulk && isRead) (await store.getMany(GROUPS[call % GROUPS.length])).forEach(check);
      else if (isBulk) await store.setMany(PAIRS[call % PAIRS.length]);
      else if (isRead) check(await store.get(KEYS[call % KEYS.length]));
      else await store.set(KEYS[call % KEYS.length]);
    }
  };
  await Promise.all(Array.from({ length: workload.endsWith("-concurrent") ? 50 : 1 }, task));
  return isBulk ? 100 * calls : calls;
}

async function main() {
  const store = await libraries[library]();
  for (const pairs of PAIRS) await store.setMany(pairs);
  await run(store);
  const start = process.cpuUsage();
  const operations = await run(store);
  const { user, system } = process.cpuUsage(start);
  console.log(JSON.stringify({ operations, cpu_seconds: (user + system) / 1e6 }));
  await store.close();
}

main();
