/* eslint-env node */
// The benchmark driver, as specified in Clients/README.md.
"use strict";

const { randomBytes } = require("node:crypto");
const { createInterface } = require("node:readline");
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

const isRead = workload.startsWith("get");
const keysPerCall = workload.endsWith("-100") ? 100 : 1;
const tasks = workload.endsWith("-concurrent") ? 50 : 1;
/**
 * The keys of the warm-up. V8 compiles a function after a number of calls, so a fixed time would leave more compiling
 * in the measurement of the client whose server responds later. Runs of less than a second only test the driver.
 */
const WARM_UP = (keysPerCall * tasks === 1 ? 20000 : 200000) * Math.min(1, seconds) ** 2;
let calls = 0;
let lastCall = 0;

async function task(store) {
  const check = (value) => {
    if (!isRight(store.decode(value))) throw new Error(`Read a wrong value: ${value}`);
  };
  while (calls < lastCall) {
    const call = calls++;
    if (keysPerCall > 1 && isRead) (await store.getMany(GROUPS[call % GROUPS.length])).forEach(check);
    else if (keysPerCall > 1) await store.setMany(PAIRS[call % PAIRS.length]);
    else if (isRead) check(await store.get(KEYS[call % KEYS.length]));
    else await store.set(KEYS[call % KEYS.length]);
  }
}

/** Prints the number of keys that were read or written, and the CPU time that this took. */
async function run(store, maxCalls) {
  [calls, lastCall] = [0, maxCalls];
  const start = process.cpuUsage();
  await Promise.all(Array.from({ length: tasks }, () => task(store)));
  const { user, system } = process.cpuUsage(start);
  console.log(JSON.stringify({ operations: keysPerCall * calls, cpu_seconds: (user + system) / 1e6 }));
}

async function main() {
  const store = await libraries[library]();
  for (const pairs of PAIRS) await store.setMany(pairs);
  await run(store, Math.ceil(WARM_UP / keysPerCall));
  for await (const turn of createInterface({ input: process.stdin })) {
    setTimeout(() => (lastCall = 0), 1000 * turn);
    // Infinity is no small integer, so V8 would discard the compiled code.
    await run(store, 1e9);
  }
  await store.close();
}

main();
