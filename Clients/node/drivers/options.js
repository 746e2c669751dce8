/* eslint-env node */
"use strict";

const { readFileSync } = require("node:fs");

/** The first argument of a driver, and the client options that follow from it. */
const given = JSON.parse(process.argv[2]);
const { timeout, token, ca, ingress } = given;
const toURL = (address) => (address.includes("://") ? address : `${ca ? "https" : "http"}://${address}`);
const nodes = ingress ? given.http.map(toURL) : given.peer;
const { discovery, idempotent } = given;
const tls = ca ? { ca: readFileSync(ca) } : false;

module.exports = { given, clientOptions: { nodes, timeout, token, tls, discovery, idempotent } };
