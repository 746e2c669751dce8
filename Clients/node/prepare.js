/* eslint-env node */
// Compiles the library when npm packs a checkout, or installs from one.
"use strict";

const { spawnSync } = require("node:child_process");
const { copyFileSync, existsSync, rmSync } = require("node:fs");
const { join } = require("node:path");

const here = (...parts) => join(__dirname, ...parts);
const REMEDY = `In ${__dirname}, run "npm install --no-save --ignore-scripts typescript@4.8 @types/node@18".
On Debian, ".ci/node build" in kvd's checkout installs both.`;

function fail(reason) {
  console.error(`Cannot build kvd-client: ${reason}\n${REMEDY}`);
  process.exit(1);
}

function compile() {
  const types = [here("node_modules/@types"), here("../../.build/node-types"), "/usr/share/nodejs/@types"]
    .find((folder) => existsSync(join(folder, "node/index.d.ts")));
  if (!types) fail("the type declarations of Node.js are missing.");
  // npm puts node_modules/.bin on the PATH. Its own output on stdout must stay clean, for `npm pack --json`.
  const { error, status } = spawnSync("tsc", ["--project", __dirname, "--typeRoots", types], { stdio: [0, 2, 2] });
  if (error) fail(`the TypeScript compiler did not start (${error.code}).`);
  if (status !== 0) {
    rmSync(here("dist"), { recursive: true, force: true });
    fail("the TypeScript compiler reported the errors above.");
  }
  if (existsSync(here("../../LICENSE"))) copyFileSync(here("../../LICENSE"), here("dist/LICENSE"));
}

// A package has no sources, and is compiled already.
if (existsSync(here("src"))) compile();
else if (!existsSync(here("dist/index.js"))) fail("this folder has neither src nor dist.");
