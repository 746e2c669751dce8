/* eslint-env node */
"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { JSONReader } = require("../dist/json-reader");
const { Reply } = require("../dist/reply");
const { client, kvd, unique } = require("./support");

const COMMON = [
  "null", "true", "false", "0", "-0", "-0.0", "7", "-12.625", "0.1", "9999999999999.9", "999999999999999",
  '""', '"Ada Lovelace, London"', '"Zoë \u2028 😀\x7f"', "[]", "{}", '[[], {}, [null, 1.5, "a"]]', '{"":1}',
  ' {\t"a" : 1 ,\r\n"b": {"a": [true]}, "a": 2} ',
];
const OTHERS = [
  "1e3", "1E-2", "0.30000000000000004", "9007199254740993", "[-9007199254740993]", '"a\\"\\n\\u00e9\\ud800"',
  '"\ufffd"', '{"é":1}', '{"__proto__":{"a":1}}', '{"constructor":1,"toString":2}', "\ufeff1", `"${"x".repeat(300)}"`,
  '{"a":1,"7":3,"2":4}', JSON.stringify(Object.fromEntries([..."abcdefghijklmnopq"].map((name) => [name, 0]))),
  "", " ", "01", "-", "1.", ".5", "1.2.3", "+1", "tru", "nulll", '"a', '"\n"', "[1", "[1,]", "1,2", '{"a"}', '{"a":1,}',
];

/** What a reader makes of a value once it has learned the names. The bytes around it must not matter. */
function read(value, after = "") {
  const buffer = Buffer.concat([Buffer.from('["'), value, Buffer.from(after)]);
  const reply = new Reply();
  for (let attempt = 0; attempt < 20; attempt++) {
    reply.beginFrame(buffer, new DataView(buffer.buffer, buffer.byteOffset, buffer.length), buffer.length);
    [reply.start, reply.end] = [2, 2 + value.length];
    const result = new JSONReader().read(reply);
    if (result !== undefined) return result;
  }
  return undefined;
}

function seeded(state) {
  return (limit) => (state = (state * 48271) % 0x7fffffff) % limit;
}

test("the JSON reader reads common values without the codec", () => {
  for (const source of COMMON) assert.deepEqual(read(Buffer.from(source), "1"), JSON.parse(source), source);
});

test("the JSON reader agrees with the codec on any bytes", () => {
  const random = seeded(1);
  const sources = [...COMMON, ...OTHERS].map((source) => Buffer.from(source));
  const alphabet = [...Buffer.from('{}[]",:.-+eE0159 \t\n\\utfn\0\x1f'), 0x80, 0xc3, 0xff];
  let accepted = 0;
  for (let round = 0; round < 20000; round++) {
    const bytes = [...sources[round % sources.length]];
    for (let edits = random(3); edits > 0; edits--) {
      bytes.splice(random(bytes.length + 1), random(2), ...(random(3) ? [alphabet[random(alphabet.length)]] : []));
    }
    const value = Buffer.from(bytes);
    const result = read(value, ["", '"', "]", "}", "1", "e"][random(6)]);
    if (result === undefined) continue;
    accepted++;
    assert.deepEqual(result, kvd.json.decode(value), value.toString());
  }
  assert.ok(accepted > 2000);
});

test("the JSON reader rounds fractions like JSON.parse", () => {
  const random = seeded(2);
  const digits = (count) => Array.from({ length: count }, () => random(10)).join("");
  for (let round = 0; round < 5000; round++) {
    const source = `${1 + random(9)}${digits(random(9))}.${digits(1 + random(12))}`;
    assert.equal(read(Buffer.from(source)) ?? Number(source), Number(source), source);
  }
});

test("a map returns what the codec does, before and after it has learned the names", async (t) => {
  const [kv, name] = [await client(t), unique()];
  const map = kv.map(name);
  const sources = [...COMMON, ...OTHERS.slice(0, OTHERS.indexOf(""))];
  await kv.map(name, kvd.text).setMany(Object.entries(sources));
  for (const [key, source] of Object.entries(sources)) {
    const expected = kvd.json.decode(Buffer.from(source));
    assert.deepEqual(await map.getMany(new Array(500).fill(key)), new Array(500).fill(expected), source);
  }
});

test("the JSON reader leaves indexes to the codec, since assigning one allocates all lower ones", () => {
  assert.equal(read(Buffer.from('{"1000":1}')), undefined);
});

test("the JSON reader loses no member to a setter that is defined later", (t) => {
  const value = Buffer.from('{"should":1}');
  assert.deepEqual(read(value), { should: 1 });
  Object.defineProperty(Object.prototype, "should", { set() {}, configurable: true });
  t.after(() => delete Object.prototype.should);
  assert.deepEqual(Object.entries(read(value) ?? kvd.json.decode(value)), [["should", 1]]);
});
