import { EventEmitter } from "node:events";
import { ConnectionOptions, createSecureContext } from "node:tls";
import { parseAddress } from "./address";
import { beaconSettings, hashName } from "./beacons";
import { Bytes, Codec, json, text } from "./codecs";
import { checkTimeout, Dispatcher } from "./dispatcher";
import { RefusedError } from "./errors";
import { KVLog } from "./log";
import { KVMap } from "./map";
import type { CallEvent, ClientMetrics } from "./metrics";
import { Nodes } from "./nodes";
import { CALL_OPTIONS, checkName, checkOptions, checkText, Code, Operation } from "./operation";
import type { CallOptions } from "./options";
import { body, isolated, pause, poll } from "./polling";
import { RESTORE_MAP, restoreIfNew } from "./restore";

declare global {
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
    readonly dispose: unique symbol;
  }
}

export interface ClientOptions {
  /**
   * The `--peer` ports of some nodes or of a TCP load balancer, as `HOST` or `HOST:PORT`; or HTTP ports or proxies, as
   * `http(s)://HOST[:PORT][/PREFIX]`. By default the client tries `localhost`, and then the local networks.
   */
  nodes?: string | readonly string[];
  /** The name that the cluster must have. On the local networks, the client looks for `kvd` by default. */
  cluster?: string;
  /** As `--discovery-port` and `--multicast-group` of the nodes. */
  discoveryPort?: number;
  multicastGroup?: string;
  /** With `false`, writes have no idempotency key. One that may have been applied fails instead of being retried. */
  idempotent?: boolean;
  /** Gets each finished call, for metrics. */
  onCall?: (call: CallEvent) => void;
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

/** The events of a client's main connection. There is no `error` event: errors reject calls. */
export interface ClientEvents {
  connect: (address: string) => void;
  disconnect: (address: string, reason: string) => void;
  /** The cluster was replaced by a new one with the same name, so its data may be gone. */
  clusterChange: (oldId: string, newId: string) => void;
}

/** Milliseconds for which the client waits for a change of the members. It also keeps an idle connection open. */
const RING_POLL = 20_000;
const OPTIONS = [
  "nodes", "timeout", "token", "tls", "discovery", "followsNewCluster", "verifyReplies", "cluster", "discoveryPort",
  "multicastGroup", "idempotent", "onCall",
];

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
    checkClientOptions(options);
    // Listeners run later, so that they can neither disturb the dispatcher nor interrupt a frame.
    const emit = (event: string, ...details: string[]): void => process.nextTick(() => this.emit(event, ...details));
    this.dispatcher = createDispatcher(options, emit);
    const { onCall } = options;
    if (onCall) this.dispatcher.calls.onCall = (call) => process.nextTick(isolated, () => onCall(call));
    void this.followRing();
  }

  get isConnected(): boolean {
    return this.dispatcher.isConnected;
  }

  /** A snapshot of the client's counters. */
  get metrics(): ClientMetrics {
    return this.dispatcher.metrics;
  }

  /** A map whose values are JSON, unless another codec is given. Maps need no setup. */
  map(name: string, codec: Bytes): KVMap<Buffer, Uint8Array>;
  map<T = unknown>(name?: string, codec?: Codec<T>): KVMap<T>;
  map<T>(name = "default", codec: Codec<T> = json): KVMap<T> {
    return new KVMap(this.dispatcher, checkName(name), codec);
  }

  /** An ordered log whose messages are JSON, unless another codec is given. */
  log(name: string, codec: Bytes): KVLog<Buffer, Uint8Array>;
  log<T = unknown>(name: string, codec?: Codec<T>): KVLog<T>;
  log<T>(name: string, codec: Codec<T> = json): KVLog<T> {
    return new KVLog(this.dispatcher, checkName(name), codec);
  }

  /** Resolves when a node has responded. */
  async ping(options?: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    this.dispatcher.pool.learn(await this.dispatcher.call(ring, body, options));
  }

  /**
   * Runs `fill` if nothing was ever written to the cluster, and returns whether this call has filled it. Other callers
   * wait, and one of them starts over if `fill` fails. Its signal is aborted if another caller may have taken over.
   */
  restoreIfNew(fill: (signal: AbortSignal) => unknown): Promise<boolean> {
    return restoreIfNew(this.map(RESTORE_MAP, text), fill);
  }

  /** Ends all loops, replicas and workers, waits for pending calls, and disconnects. */
  close(): Promise<void> {
    return this.dispatcher.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private async followRing(): Promise<void> {
    const options = { isBackground: true };
    while (!this.dispatcher.isClosed) {
      try {
        const page = await poll(this.dispatcher, ring().with({ wait: RING_POLL }), options);
        if (!(page instanceof Error)) this.dispatcher.pool.learn(page.data);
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
function checkClientOptions(options: ClientOptions): void {
  if (typeof options !== "object" || Array.isArray(options)) {
    throw new TypeError('Pass the address as an option: { nodes: "HOST:PORT" }.');
  }
  const unknown = Object.keys(options).find((name) => !OPTIONS.includes(name));
  if (unknown) throw new TypeError(`Unknown option "${unknown}". The options are ${OPTIONS.join(", ")}.`);
  const { token, onCall } = options;
  if (token && !/^[!-~]{1,256}$/.test(token)) throw new TypeError("A token has up to 256 visible ASCII characters.");
  if (onCall !== undefined && typeof onCall !== "function") throw new TypeError("onCall must be a function.");
}

function createDispatcher(options: ClientOptions, emit: Dispatcher["emit"]): Dispatcher {
  const { nodes = "localhost", timeout = 10_000, token, cluster, discovery = true, idempotent = true } = options;
  const { followsNewCluster = true, verifyReplies = false } = options;
  const addresses = (typeof nodes === "string" ? nodes.split(",") : nodes).map(parseAddress);
  if (addresses.length === 0) throw new TypeError("nodes must contain at least one address.");
  const uses = (protocol: string): boolean => addresses.some(({ url }) => url?.protocol === protocol);
  const isSecure = Boolean(options.tls) || uses("https:");
  if (isSecure && uses("http:")) throw new TypeError("An http:// address cannot be combined with TLS. Use https://.");
  const given = typeof options.tls === "object" ? options.tls : {};
  const tls = isSecure ? { secureContext: createSecureContext(given), ...given } : undefined;
  const nameHash = cluster === undefined ? undefined : (hashName(checkText(cluster, "cluster"))[0] | 1) >>> 0;
  // Any host can send beacons, so a token only follows them on request.
  const listens = options.nodes === undefined && discovery && (!token || cluster !== undefined);
  const beacons = listens ? beaconSettings(cluster, options.discoveryPort, options.multicastGroup) : undefined;
  const known = new Nodes(addresses, { usesLearned: discovery, followsNewCluster, nameHash });
  const settings = { token, tls, verifyReplies, beacons, idempotent, firstHost: addresses[0].host };
  return new Dispatcher(known, { ...settings, timeout: checkTimeout(timeout) }, emit);
}

function ring(): Operation {
  return new Operation(Code.ring, "", "-");
}
