import { Address, makeAddress } from "./address";
import type { Welcome } from "./connection";
import { PARTITIONS } from "./partitions";
import { readU64 } from "./reply";
import { padded } from "./writer";

/** The id of a node. Each read compares some, which costs less for symbols than for strings. */
export type NodeID = symbol;

export function readNodeID(bytes: Buffer, at: number): NodeID {
  return Symbol.for(bytes.toString("hex", at, at + 16));
}

export interface Member {
  node: NodeID;
  /** Undefined if it has none, or the client must not use it. */
  address: Address | undefined;
  isActive: boolean;
}

export interface NodeSettings {
  usesLearned: boolean;
  followsNewCluster: boolean;
  /** The name hash that the cluster must have, as in WELCOME. */
  nameHash?: number;
}

const NO_ID = "0".repeat(32);
const ACTIVE = 2;
/** Addresses that are kept of those that beacons report. */
const MAX_HEARD = 16;
/**
 * Connections that must reach a new cluster, with none to the old one in between, before the client follows it. Behind
 * a load balancer, a node that has just restarted may be a cluster of its own for a moment.
 */
const SIGHTINGS_BEFORE_NEW_CLUSTER = 3;

/** What the client knows of its cluster: addresses, members and owners. It keeps the client with that cluster. */
export class Nodes {
  /** The cluster's id; empty before the first connection. */
  cluster = "";
  /** The version of the ring; 0 if it is unknown. */
  version = 0;
  members: Member[] = [];
  /** By partition, the index of its owner among the members. */
  owners = new Uint16Array(PARTITIONS).fill(0xffff);
  /** The configured addresses, and then those from beacons. */
  seeds: Address[];
  private nameHash = 0;
  private sightings = 0;
  /** The names of the addresses that have failed since the client last had a connection. */
  private readonly failed = new Set<string>();
  private turn = 0;

  constructor(private readonly configured: Address[], private readonly settings: NodeSettings) {
    this.seeds = configured;
    this.shuffle();
  }

  get learned(): Address[] {
    return this.members.flatMap(({ address }) => address ?? []);
  }

  get haveAllFailed(): boolean {
    return [...this.seeds, ...this.learned].every(({ name }) => this.failed.has(name));
  }

  isSeed({ name }: Address): boolean {
    return this.seeds.some((seed) => seed.name === name);
  }

  nextSeed(): Address {
    return this.seeds[this.turn++ % this.seeds.length];
  }

  /** Continues at a random seed, which spreads clients over them. */
  shuffle(): void {
    this.turn = Math.floor(Math.random() * this.seeds.length);
  }

  /** Makes an address from a beacon the next seed. Returns false if it is known. */
  hear(address: Address): boolean {
    if (this.isSeed(address)) return false;
    this.seeds = [...this.configured, ...this.seeds.slice(this.configured.length).slice(1 - MAX_HEARD), address];
    this.turn = this.seeds.length - 1;
    return true;
  }

  ownerOf(partition: number): Member | undefined {
    return this.members[this.owners[partition]];
  }

  noteFailure({ name }: Address): void {
    this.failed.add(name);
  }

  forgetFailures(): void {
    this.failed.clear();
  }

  /**
   * Returns the reason if the client must not use this node. Unrelated clusters often share a name, so only a seed can
   * introduce a new cluster, and only after every address of the old one has failed.
   */
  admit(address: Address, { cluster, nameHash }: Welcome, isConnected: boolean): string | undefined {
    if (cluster === NO_ID) return "The node has not joined a cluster yet.";
    if (nameHash !== (this.settings.nameHash ?? nameHash)) return "The node's cluster has another name.";
    if (this.cluster !== "" && cluster !== this.cluster) {
      const isRestart = nameHash === this.nameHash && !address.isLearned && !isConnected && this.haveAllFailed;
      if (!isRestart || !this.settings.followsNewCluster || ++this.sightings < SIGHTINGS_BEFORE_NEW_CLUSTER) {
        return "The node belongs to another cluster.";
      }
      [this.members, this.version] = [[], 0];
    }
    [this.cluster, this.nameHash, this.sightings] = [cluster, nameHash, 0];
    this.forgetFailures();
    return undefined;
  }

  /** Takes the members and owners from a reply to the ring operation. Returns true if a node has become active. */
  learn(ring: Buffer): boolean {
    if (ring.readUInt16LE(10) === 0 || ring.toString("hex", 16, 32) !== this.cluster) return false;
    const before = this.members;
    const members: Member[] = [];
    let at = 32;
    for (let count = ring.readUInt16LE(8); count > 0; count--, at += padded(36 + ring[at + 35])) {
      const ip = ring.toString("hex", at + 16, at + 32);
      const isIPv4 = ip.startsWith("00000000000000000000ffff");
      const host = isIPv4 ? ring.subarray(at + 28, at + 32).join(".") : ip.replace(/(.{4})(?!$)/g, "$1:");
      const address = ip === NO_ID ? undefined : makeAddress(host, ring.readUInt16LE(at + 32), true);
      members.push({ node: readNodeID(ring, at), address, isActive: ring[at + 34] === ACTIVE });
    }
    this.owners = Uint16Array.from({ length: PARTITIONS }, (_, partition) => ring.readUInt16LE(at + 2 * partition));
    // Advertised addresses follow if any node has one.
    at += 2 * PARTITIONS;
    for (let index = 0; index < members.length && at < ring.length; index++, at += 1 + ring[at]) {
      const match = /^\[?(.+?)\]?:(\d+)$/.exec(ring.toString("utf8", at + 1, at + 1 + ring[at]));
      if (match) members[index].address = makeAddress(match[1], Number(match[2]), true);
    }
    for (const member of members) {
      const seed = this.seeds.find(({ name }) => name === member.address?.name);
      member.address = seed ?? (this.settings.usesLearned ? member.address : undefined);
    }
    [this.members, this.version] = [members, readU64(ring, 0)];
    const wasActive = new Set(before.filter(({ isActive }) => isActive).map(({ node }) => node));
    return before.length > 0 && members.some(({ node, isActive }) => isActive && !wasActive.has(node));
  }
}
