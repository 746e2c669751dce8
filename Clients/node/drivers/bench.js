/* eslint-env node */
// The benchmark driver, as specified in Clients/README.md.
"use strict";

const { given, clientOptions } = require("./options");

const [library, workload, seconds] = process.argv.slice(3);
const VALUE = "x".repeat(100);
const KEYS = Array.from({ length: 1000 }, (_, index) => `key-${index}`);
const GROUPS = Array.from({ length: 10 }, (_, index) => KEYS.slice(100 * index, 100 * index + 100));
const PAIRS = GROUPS.map((keys) => keys.map((key) => [key, VALUE]));

const libraries = {
  async kvd() {
    const { connect, text } = require("..");
    const client = await connect(clientOptions);
    const map = client.map("default", text);
    return {
      get: (key) => map.get(key),
      set: (key) => map.set(key, VALUE),
      getMany: (keys) => map.getMany(keys),
      setMany: (pairs) => map.setMany(pairs),
      close: () => client.close(),
    };
  },
  async redis() {
    const client = require("redis").createClient({ url: `redis://${given.redis}` });
    await client.connect();
    return {
      get: (key) => client.get(key),
      set: (key) => client.set(key, VALUE),
      getMany: (keys) => client.mGet(keys),
      setMany: (pairs) => client.mSet(pairs),
      close: () => client.quit(),
    };
  },
};

function check(value) {
  if (value.length !== VALUE.length) throw new Error(`Read a wrong value: ${value}`);
}

/** Returns the number of keys that were read or written. */
async function run(store) {
  const isRead = workload.startsWith("get");
  const isBulk = workload.endsWith("-100");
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
