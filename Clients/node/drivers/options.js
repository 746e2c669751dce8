/* eslint-env node */
"use strict";

const { readFileSync } = require("node:fs");

/** The first argument of a driver, and the client options that follow from it. */
const given = JSON.parse(process.argv[2]);
const { peer: nodes, timeout, token, ca } = given;

module.exports = { given, clientOptions: { nodes, timeout, token, tls: ca ? { ca: readFileSync(ca) } : false } };
