// `kvd-client/testing`: a private kvd for the tests of an application.

import { ChildProcess, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { Client, ClientOptions, connect } from "./client";
import { checkOptions } from "./operation";
import { clearTimeout, setTimeout } from "./timers";

export interface ServerOptions {
  /** The kvd executable. The default is `$KVD_BINARY`, or else `kvd` in the `PATH`. */
  binary?: string;
  /** Further options of `kvd serve`, such as `["--memory", "1GiB"]`. */
  args?: readonly string[];
  /** Options of the fixture's clients, such as the token that `args` requires. */
  client?: Omit<ClientOptions, "nodes">;
  /** Milliseconds for the start. The default is 20,000. */
  timeout?: number;
}

/** The background shell stops kvd if descriptor 3 closes without a line, which happens however this process ends. */
const WATCHDOG = '(read -r _ <&3 || kill $$) >/dev/null 2>&1 & exec "$@" 3<&-';
const STOP_TIMEOUT = 5000;

/** A running node with its own empty cluster, on loopback. It does not keep the process alive, or outlive it. */
export class TestServer {
  private readonly clients: Client[] = [];

  /** @internal */
  constructor(
    /** The address for the option `nodes`. */
    readonly nodes: string,
    /** The base URL of the HTTP API. */
    readonly url: string,
    private readonly options: ServerOptions,
    private readonly end: () => Promise<void>,
  ) {}

  /** Returns a new client, which `stop` closes. */
  async connect(options?: Omit<ClientOptions, "nodes">): Promise<Client> {
    const client = await connect({ ...this.options.client, ...options, nodes: this.nodes });
    this.clients.push(client);
    return client;
  }

  async stop(): Promise<void> {
    await Promise.all(this.clients.splice(0).map((client) => client.close()));
    await this.end();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

function launch({ binary = process.env.KVD_BINARY || "kvd", args = [] }: ServerOptions): ChildProcess {
  const defaults = {
    HTTP: "127.0.0.1:0", PEER: "127.0.0.1:0", DISCOVERY: "off", CLUSTER: `test-${randomUUID().slice(0, 8)}`,
    CORES: "1", MEMORY: "128MiB",
  };
  // Inherited settings such as KVD_JOIN or KVD_DATA_DIR would connect the node to real data.
  const env = Object.fromEntries([
    ...Object.entries(process.env).filter(([name]) => !name.startsWith("KVD_")),
    ...Object.entries(defaults).map(([name, value]) => [`KVD_${name}`, value]),
  ]);
  const command = ["-c", WATCHDOG, "sh", binary, "serve", ...args, "--log", "json", "--log-level", "info"];
  return spawn("/bin/sh", command, { env, stdio: ["ignore", "ignore", "pipe", "pipe"] });
}

/** Resolves with the addresses that the node logs. */
function listening(child: ChildProcess, timeout: number): Promise<{ http: string; peer: string }> {
  let log = "";
  let timer: NodeJS.Timeout;
  return new Promise<{ http: string; peer: string }>((resolve, reject) => {
    const fail = (reason: string): void => reject(new Error(`kvd did not start: ${reason}\n${log}`.trim()));
    timer = setTimeout(() => fail(`it was not listening within ${timeout} ms.`), timeout);
    child.on("error", (error) => fail(error.message));
    child.on("close", (status) => fail(status === 127 ? "install it, or set KVD_BINARY." : `exit status ${status}.`));
    createInterface({ input: child.stderr! }).on("line", (line) => {
      log = `${log}${line}\n`.slice(-2000);
      if (line.includes('"message":"listening"')) resolve(JSON.parse(line));
    });
  }).finally(() => clearTimeout(timer));
}

/** Starts kvd on free ports of loopback, with discovery off and its own cluster name, and waits until it serves. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  checkOptions(options, ["binary", "args", "client", "timeout"]);
  const { timeout = 20_000 } = options;
  const child = launch(options);
  const watchdog = child.stdio[3] as Socket;
  watchdog.on("error", () => undefined).resume();
  const exit = new Promise((resolve) => child.on("exit", resolve).on("error", resolve)).then(() => watchdog.end("\n"));
  const end = async (): Promise<void> => {
    child.ref();
    child.kill();
    const timer = setTimeout(() => child.kill("SIGKILL"), STOP_TIMEOUT);
    await exit;
    clearTimeout(timer);
  };
  try {
    const { http, peer } = await listening(child, timeout);
    const server = new TestServer(peer, `${options.client?.tls ? "https" : "http"}://${http}`, options, end);
    await (await server.connect({ timeout })).close();
    for (const handle of [child, child.stderr as Socket, watchdog]) handle.unref();
    return server;
  } catch (error) {
    await end();
    throw error;
  }
}
