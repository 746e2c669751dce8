import type { Welcome } from "./connection";
import { padded } from "./operation";

export interface Address {
  host: string;
  port: number;
  /** `host:port` */
  name: string;
  /** The node's id, if the address was learned from the cluster. */
  node?: string;
}

const NO_ID = "0".repeat(32);
/**
 * Connections that must reach a new cluster, with none to the old one in between, before the client follows it. Behind
 * a load balancer, a node that has just restarted may be a cluster of its own for a moment.
 */
const SIGHTINGS_BEFORE_NEW_CLUSTER = 3;

function address(host: string, port: number, node?: string): Address {
  return { host, port, name: host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`, node };
}

export function parseAddress(text: string): Address {
  const match = /^(?:\[([\da-f:.]+)\]|([\w.-]+))(?::(\d+))?$/i.exec(text.trim());
  const port = Number(match?.[3] ?? 3100);
  if (match && port > 0 && port < 65536) return address(match[1] ?? match[2], port);
  throw new TypeError(`Invalid address ${JSON.stringify(text)}. Use HOST, HOST:PORT or [IPV6]:PORT.`);
}

/** Chooses the address to connect to, and keeps the client with its cluster. */
export class Nodes {
  /** The cluster's id; empty before the first connection. */
  cluster = "";
  private nameHash = 0;
  private lastNode = "";
  private sightings = 0;
  /** The id of a node that seemed cut off. It is rejected once, so that another address gets a try. */
  shunned = "";
  private learned: Address[] = [];
  /** The ids of the members, and by partition the index of its owner. */
  private members: string[] = [];
  private owners = new Uint16Array(0);
  private member = { node: "", index: -1 };
  /** The names of the addresses that have failed since the last successful connection. */
  private readonly failed = new Set<string>();
  /** Starts at a random even number, which spreads clients over the configured addresses. */
  private turn = 2 * Math.floor(Math.random() * 2 ** 20);

  constructor(
    private readonly configured: Address[],
    private readonly usesLearned: boolean,
    private readonly followsNewCluster: boolean,
  ) {}

  get count(): number {
    return this.configured.length + this.learned.length;
  }

  get haveAllFailed(): boolean {
    return [...this.configured, ...this.learned].every(({ name }) => this.failed.has(name));
  }

  /** Alternates between configured and learned addresses, since the latter may be unreachable behind a proxy. */
  next(): Address {
    const turn = this.turn++;
    const list = turn % 2 === 0 || this.learned.length === 0 ? this.configured : this.learned;
    const index = this.learned.length === 0 ? turn : Math.floor(turn / 2);
    const choice = list[index % list.length];
    // The node that the client has just left gets its turn after the others.
    if (choice.node !== this.lastNode) return choice;
    this.lastNode = "";
    return list[(index + 1) % list.length];
  }

  owns(node: string, partition: number): boolean {
    if (this.member.node !== node) this.member = { node, index: this.members.indexOf(node) };
    return this.owners[partition] === this.member.index;
  }

  ownsAll(node: string): boolean {
    return this.members.length === 1 && this.owns(node, 0);
  }

  noteFailure({ name }: Address): void {
    this.failed.add(name);
  }

  /**
   * Returns the reason if the client must not use this node. Unrelated clusters often share a name, so only a
   * configured address can introduce a new cluster, and only after every address of the old one has failed.
   */
  admit(address: Address, { cluster, node, nameHash }: Welcome): string | undefined {
    if (cluster === NO_ID) return "The node has not joined a cluster yet.";
    if (cluster === this.cluster) this.sightings = 0;
    if (node === this.shunned) {
      this.shunned = "";
      return "The node cannot reach its cluster.";
    }
    if (this.cluster !== "" && cluster !== this.cluster) {
      const isRestart = nameHash === this.nameHash && address.node === undefined && this.haveAllFailed;
      if (!isRestart || !this.followsNewCluster || ++this.sightings < SIGHTINGS_BEFORE_NEW_CLUSTER) {
        return "The node belongs to another cluster.";
      }
      [this.learned, this.sightings] = [[], 0];
    }
    [this.cluster, this.nameHash, this.lastNode] = [cluster, nameHash, node];
    this.failed.clear();
    this.shunned = "";
    // Behind a load balancer, the next attempt should go to the balancer again.
    if (this.configured.length === 1) this.turn += this.turn % 2;
    return undefined;
  }

  /** Takes the members and owners from a reply to the ring operation. */
  learn(ring: Buffer): void {
    if (ring.readUInt16LE(10) === 0 || ring.toString("hex", 16, 32) !== this.cluster) return;
    [this.members, this.member] = [[], { node: "", index: -1 }];
    const addresses: (Address | undefined)[] = [];
    let at = 32;
    for (let count = ring.readUInt16LE(8); count > 0; count--, at += padded(36 + ring[at + 35])) {
      const node = ring.toString("hex", at, at + 16);
      this.members.push(node);
      const ip = ring.toString("hex", at + 16, at + 32);
      const isIPv4 = ip.startsWith("00000000000000000000ffff");
      const host = isIPv4 ? ring.subarray(at + 28, at + 32).join(".") : ip.replace(/(.{4})(?!$)/g, "$1:");
      addresses.push(ip === NO_ID ? undefined : address(host, ring.readUInt16LE(at + 32), node));
    }
    this.owners = Uint16Array.from({ length: 1024 }, (_, partition) => ring.readUInt16LE(at + 2 * partition));
    // Advertised addresses follow if any node has one.
    at += 2 * 1024;
    for (let index = 0; index < addresses.length && at < ring.length; index++, at += 1 + ring[at]) {
      const match = /^\[?(.+?)\]?:(\d+)$/.exec(ring.toString("utf8", at + 1, at + 1 + ring[at]));
      if (match) addresses[index] = address(match[1], Number(match[2]), this.members[index]);
    }
    this.learned = this.usesLearned ? addresses.flatMap((known) => known ?? []) : [];
  }
}
