import { EventEmitter } from "node:events";
import { ConnectionOptions, createSecureContext } from "node:tls";
import { Codec, json } from "./codecs";
import { checkTimeout, Dispatcher } from "./dispatcher";
import { RefusedError } from "./errors";
import { KVLog } from "./log";
import { KVMap } from "./map";
import { Nodes, parseAddress } from "./nodes";
import { checkName, Code, encodeRange, Operation } from "./operation";
import type { CallOptions } from "./options";
import { body, pause, poll } from "./polling";
import { readU64 } from "./reply";

export interface ClientOptions {
  /** The `--peer` ports of some nodes, or of a TCP load balancer, as `HOST` or `HOST:PORT`. Default: `localhost`. */
  nodes?: string | readonly string[];
  /** The default timeout of calls, including retries: 10,000 ms unless set. */
  timeout?: number;
  token?: string;
  /** Enables TLS. Nodes are verified against `servername`, or else their DNS name, or else the first host. */
  tls?: boolean | ConnectionOptions;
  /** With `false`, the client only uses the addresses in `nodes`. */
  discovery?: boolean;
  /** With `false`, the client never moves to a new cluster of the same name after it has lost all its nodes. */
  followsNewCluster?: boolean;
  /** Verifies the checksums of replies, which costs CPU time. By default the client relies on TCP, as HTTP does. */
  verifyReplies?: boolean;
}

/** The events of a client. There is no `error` event: errors reject calls. */
export interface ClientEvents {
  connect: (address: string) => void;
  disconnect: (address: string, reason: string) => void;
  /** The cluster was replaced by a new one with the same name, so its data may be gone. */
  clusterChange: (oldId: string, newId: string) => void;
}

/** Milliseconds for which the client waits for a change of the members. It also keeps an idle connection open. */
const RING_POLL = 20_000;
const OPTIONS = ["nodes", "timeout", "token", "tls", "discovery", "followsNewCluster", "verifyReplies"];

export interface Client {
  on<E extends keyof ClientEvents>(event: E, listener: ClientEvents[E]): this;
  once<E extends keyof ClientEvents>(event: E, listener: ClientEvents[E]): this;
}

/** A client of one cluster. Share it among all tasks of a process, so that their calls are coalesced. */
export class Client extends EventEmitter {
  private readonly dispatcher: Dispatcher;

  /** Connects in the background. Calls wait for the connection. */
  constructor(options: ClientOptions = {}) {
    super();
    checkOptions(options);
    const { nodes = "localhost", timeout = 10_000, token, tls } = options;
    const { discovery = true, followsNewCluster = true, verifyReplies = false } = options;
    const addresses = (typeof nodes === "string" ? nodes.split(",") : nodes).map(parseAddress);
    if (addresses.length === 0) throw new TypeError("nodes must contain at least one address.");
    if (token && !/^[!-~]{1,256}$/.test(token)) throw new TypeError("A token has up to 256 visible ASCII characters.");
    const given = typeof tls === "object" ? tls : {};
    const secure = tls ? { secureContext: createSecureContext(given), ...given } : undefined;
    const settings = { token, tls: secure, verifyReplies, firstHost: addresses[0].host };
    // Listeners run later, so that they can neither disturb the dispatcher nor interrupt a frame.
    const emit = (event: string, ...details: string[]): void => process.nextTick(() => this.emit(event, ...details));
    const known = new Nodes(addresses, discovery, followsNewCluster);
    this.dispatcher = new Dispatcher(known, settings, checkTimeout(timeout), emit);
    void this.followRing();
  }

  get isConnected(): boolean {
    return this.dispatcher.isConnected;
  }

  /** A map whose values are JSON, unless another codec is given. Maps need no setup. */
  map<T = unknown>(name = "default", codec: Codec<T> = json): KVMap<T> {
    return new KVMap(this.dispatcher, checkName(name), codec);
  }

  /** An ordered log whose messages are JSON, unless another codec is given. */
  log<T = unknown>(name: string, codec: Codec<T> = json): KVLog<T> {
    return new KVLog(this.dispatcher, checkName(name), codec);
  }

  /** Resolves when a node has responded. */
  async ping(options?: CallOptions): Promise<void> {
    this.dispatcher.nodes.learn(await this.dispatcher.call(() => ring(0), body, options));
  }

  /** Ends all loops, replicas and workers, waits for pending calls, and disconnects. */
  close(): Promise<void> {
    return this.dispatcher.close();
  }

  private async followRing(): Promise<void> {
    const options = { isBackground: true };
    for (let version = 0; !this.dispatcher.isClosed; ) {
      try {
        const page = await poll(this.dispatcher, ring(version).with({ wait: RING_POLL }), options);
        if (page instanceof Error) continue;
        version = readU64(page.data, 0);
        this.dispatcher.nodes.learn(page.data);
      } catch (error) {
        // Calls report a rejected token.
        if (!(error instanceof RefusedError)) throw error;
        await pause(RING_POLL, options);
      }
    }
  }
}

/** Creates a client, and waits until it is connected. */
export async function connect(options?: ClientOptions): Promise<Client> {
  const client = new Client(options);
  try {
    await client.ping();
    return client;
  } catch (error) {
    await client.close();
    throw error;
  }
}

/** Ignoring an option such as `host` or `ssl` would connect to localhost, or send the token in plain text. */
function checkOptions(options: ClientOptions): void {
  if (typeof options !== "object" || Array.isArray(options)) {
    throw new TypeError('Pass the address as an option: { nodes: "HOST:PORT" }.');
  }
  const unknown = Object.keys(options).find((name) => !OPTIONS.includes(name));
  if (unknown) throw new TypeError(`Unknown option "${unknown}". The options are ${OPTIONS.join(", ")}.`);
}

function ring(version: number): Operation {
  return new Operation(Code.ring, "", "-").with({ range: encodeRange(version, 0) });
}
