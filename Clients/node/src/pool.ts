import { performance } from "node:perf_hooks";
import type { Address } from "./address";
import { BeaconListener, BeaconSettings } from "./beacons";
import { backOff, jitter } from "./clock";
import { Connection, ConnectionListener, ConnectionSettings, TICK, Welcome } from "./connection";
import { describe, KVError, RefusedError, UnavailableError } from "./errors";
import type { Nodes } from "./nodes";
import type { Operation } from "./operation";
import type { Reply } from "./reply";
import { clearTimeout, setTimeout } from "./timers";

// Times are in milliseconds.
/** Another seed is tried if one has not responded for this long, up to `MAX_SEED_ATTEMPTS` at once. */
const HEDGE_DELAY = 400;
const MAX_SEED_ATTEMPTS = 3;
/** The longest delays before a client that has a working connection retries a seed, and an owner. */
const SEED_RETRY = 4000;
const OWNER_RETRY = 20_000;
/** The longest delay between a change of the cluster and a new choice of seed. Load balancers need time to notice. */
const REBALANCE_DELAY = 20_000;
/** The minimum interval between moves that failed operations cause. */
const MOVE_INTERVAL = 1000;
/** Attempts overlap only for this long after a call, since a socket that is connecting keeps the process alive. */
const ACTIVE_TIME = 5000;
/** A program with fewer operations does not benefit from connections to owners. */
const OPERATIONS_BEFORE_ROUTING = 8;
const MAX_RETIRED = 4;
const IDLE_TICKS = 30_000 / TICK;
const PROBE_TICKS = 3;
/** The pings before a connection's first probe: 12 KiB in each direction, which is more than a jumbo frame. */
const PATH_PINGS = 512;
const MOVED = "The client moved to another node.";

export interface PoolSettings extends ConnectionSettings {
  /** Set if the client looks for nodes on the local networks. */
  beacons?: BeaconSettings;
}

export interface PoolListener {
  /** Whether any call is pending, and whether one of them keeps the process alive. */
  readonly hasCalls: boolean;
  readonly hasForegroundCalls: boolean;
  onReply(connection: Connection, operation: Operation, reply: Reply): void;
  onCapacity(connection: Connection): void;
  onHome(): void;
  onLost(unanswered: Operation[]): void;
  /** No address will work with this configuration. */
  onFatal(error: KVError): void;
  onNewCluster(): void;
  emit(event: string, ...details: string[]): void;
}

/**
 * Keeps at most one connection to each node, and a few that only finish their operations. The *home* connection takes
 * all operations whose owner is unknown or unreachable. If possible it leads to a seed: a configured address.
 */
export class Pool implements ConnectionListener {
  home: Connection | undefined;
  readonly connections = new Set<Connection>();
  lastFailure = "";
  /** The name of a map or log that the client has used. */
  lastName = "";
  /** A cache of the connections by member index. */
  private routes: (Connection | undefined)[] = [];
  private routed = 0;
  private readonly retired = new Set<Connection>();
  /** Connections to seeds that may become the home. */
  private readonly candidates = new Set<Connection>();
  /** By address name, how often and when connections to a member have failed. */
  private readonly failures = new Map<string, { count: number; time: number }>();
  private seedFailures = 0;
  private seedDue = 0;
  private moveDue = Infinity;
  private lastMove = -Infinity;
  private lastUse = -Infinity;
  private lastLoss = -Infinity;
  private timer: NodeJS.Timeout | undefined;
  private beacons: BeaconListener | undefined;
  private isClosed = false;

  constructor(
    private readonly nodes: Nodes,
    private readonly settings: PoolSettings,
    private readonly listener: PoolListener,
  ) {}

  /** The connection to the partition's owner, or else the home, which must exist. */
  ownerOf(partition: number): Connection {
    return this.routes[this.nodes.owners[partition]] ?? this.findOwner(partition);
  }

  private findOwner(partition: number): Connection {
    const owner = this.nodes.ownerOf(partition);
    if (owner === undefined || ++this.routed <= OPERATIONS_BEFORE_ROUTING) return this.home!;
    const direct = this.active().find(({ node }) => node === owner.node);
    if (!direct && owner.address) this.dialMember(owner.address, (count) => Math.min(OWNER_RETRY, 250 * 2 ** count));
    const isUsable = direct && !direct.health.isCutOff && direct.health.confirmedAt >= 0;
    return (this.routes[this.nodes.owners[partition]] = isUsable ? direct : this.home!);
  }

  learn(ring: Buffer): void {
    if (this.nodes.learn(ring)) this.rebalanceLater();
    const names = new Set(this.nodes.learned.map(({ name }) => name));
    for (const name of this.failures.keys()) if (!names.has(name)) this.failures.delete(name);
    this.routes = [];
  }

  /** Connects for an operation that is waiting. */
  demand(): void {
    if (this.listener.hasForegroundCalls) this.lastUse = performance.now();
    this.maintain();
  }

  /** Reports that a node could not execute an operation. Another node may do better. */
  noteStuck(connection: Connection): void {
    this.probe(connection);
    if (connection === this.home) this.moveDue = Math.min(this.moveDue, this.lastMove + MOVE_INTERVAL);
  }

  tick(): void {
    if (this.listener.hasForegroundCalls) this.lastUse = performance.now();
    for (const connection of this.connections) {
      connection.tick();
      if (!connection.isOpen || connection.isClosed) continue;
      const { health } = connection;
      if (health.isCutOff || (connection.isBusy && ++health.quietTicks >= PROBE_TICKS)) this.probe(connection);
      if (connection !== this.home && connection.idleTicks > IDLE_TICKS) this.retire(connection);
    }
    this.maintain();
  }

  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
    this.beacons?.close();
    for (const connection of this.connections) connection.close("The client was closed.");
  }

  // Choosing the home

  /** The open connections that may get new operations. */
  private active(): Connection[] {
    return [...this.connections].filter((each) => each.isOpen && !this.retired.has(each) && !this.candidates.has(each));
  }

  private readonly maintain = (): void => {
    this.routes = [];
    if (this.isClosed || !this.listener.hasCalls) return;
    if (!this.home || this.home.health.isCutOff) this.replaceHome(this.home);
    const { home } = this;
    if (!home || home.health.isCutOff) return this.search();
    this.beacons?.close();
    this.beacons = undefined;
    for (const other of this.connections) {
      if (!other.health.isCutOff) continue;
      // While the cluster elects a leader, all nodes are cut off. Leaving one of them would gain nothing.
      const { confirmedAt } = home.health;
      if (confirmedAt < other.health.cutOffSince) this.probe(home);
      else if (other.health.cutOffAt > confirmedAt) other.close("The node cannot reach its cluster.");
    }
    if (this.wantsSeed && this.candidates.size === 0) this.dialSeed();
  };

  private get wantsSeed(): boolean {
    const { home } = this;
    return !home || home.health.isCutOff || !this.nodes.isSeed(home.address) || performance.now() >= this.moveDue;
  }

  private replaceHome(old: Connection | undefined): void {
    const others = this.active().filter((connection) => connection !== old);
    const since = old?.health.cutOffSince ?? 0;
    const next = others.find(({ health }) => !health.isCutOff && health.confirmedAt >= since);
    if (next) this.adopt(next);
    else if (old) others.forEach((other) => this.probe(other));
    else if (others.length > 0) this.adopt(others[0]);
  }

  private adopt(next: Connection): void {
    const old = this.home;
    this.home = next;
    this.routes = [];
    this.lastFailure = "";
    if (old) this.listener.emit("disconnect", old.address.name, MOVED);
    this.listener.emit("connect", next.address.name);
    const isDirect = old && this.nodes.learned.some(({ name }) => name === old.address.name);
    for (const other of this.active()) {
      if (other !== next && (other.node === next.node || (other === old && !isDirect))) this.retire(other);
    }
    this.listener.onHome();
  }

  /** Completes a move to a seed. */
  private promote(candidate: Connection): void {
    const isWanted = this.wantsSeed;
    this.candidates.delete(candidate);
    if (!isWanted) return this.retire(candidate);
    [this.seedDue, this.lastMove] = [0, performance.now()];
    if (this.lastMove >= this.moveDue) this.moveDue = Infinity;
    const same = this.active().find(
      (other) => other !== candidate && other.node === candidate.node && other.address.name === candidate.address.name,
    );
    if (same) this.retire(candidate);
    if (!same || same !== this.home) this.adopt(same ?? candidate);
  }

  private retire(connection: Connection): void {
    this.retired.add(connection);
    if (!connection.isBusy) connection.close(MOVED);
    if (this.retired.size > MAX_RETIRED) [...this.retired][0].close(MOVED);
  }

  private rebalanceLater(): void {
    this.moveDue = performance.now() + jitter(REBALANCE_DELAY);
  }

  private probe(connection: Connection): void {
    connection.health.probe(connection, this.lastName, this.nodes);
  }

  // Connecting

  /** Tries the members at the same time as the seeds, since either may be unreachable. */
  private search(): void {
    const now = performance.now();
    const isConnecting = [...this.connections].some(({ isOpen }) => !isOpen);
    if (now > this.lastUse + ACTIVE_TIME && (isConnecting || now < this.lastLoss + 10)) return;
    if (this.candidates.size < MAX_SEED_ATTEMPTS) this.dialSeed();
    for (const { node, address } of this.nodes.members) {
      if (address && !this.active().some((each) => each.node === node)) this.dialMember(address, backOff);
    }
    if (this.settings.beacons && this.seedFailures > 0) {
      this.beacons ??= new BeaconListener(this.settings.beacons, (address) => {
        if (!this.nodes.hear(address)) return;
        this.seedDue = 0;
        this.maintain();
      });
    }
  }

  private dialSeed(): void {
    const now = performance.now();
    if (now < this.seedDue) return;
    // A client that needs a node tries all seeds in turn. One that has a working node only spreads the load.
    const isSearching = this.seedFailures > 0 && (!this.home || this.home.health.isCutOff);
    if (now >= this.moveDue && !isSearching) this.nodes.shuffle();
    this.seedDue = now + HEDGE_DELAY;
    const connection = this.dial(this.nodes.nextSeed());
    if (connection) this.candidates.add(connection);
  }

  private dialMember(address: Address, delay: (failures: number) => number): void {
    const failure = this.failures.get(address.name);
    if (failure && performance.now() < failure.time + delay(failure.count)) return;
    const isKnown = (other: Connection): boolean => other.address.name === address.name && !this.retired.has(other);
    if (![...this.connections].some(isKnown)) this.dial(address);
  }

  private dial(address: Address): Connection | undefined {
    try {
      const connection = new Connection(address, this.settings, this);
      this.connections.add(connection);
      return connection;
    } catch (cause) {
      const error = new UnavailableError(`Cannot connect to ${address.name}: ${describe(cause)}`, { cause });
      if (!this.home) this.listener.onFatal(error);
      return undefined;
    }
  }

  // Events of connections

  onWelcome(connection: Connection, welcome: Welcome): void {
    const previous = this.nodes.cluster;
    const objection = this.nodes.admit(connection.address, welcome, this.home !== undefined);
    if (objection) return connection.close(objection);
    const isDuplicate = this.active().some(({ node }) => node === welcome.node);
    connection.isOpen = true;
    if (previous !== "" && previous !== welcome.cluster) {
      for (const other of this.connections) if (other !== connection) other.close("The cluster was replaced.");
      this.listener.onNewCluster();
      this.listener.emit("clusterChange", previous, welcome.cluster);
    }
    if (!this.candidates.has(connection)) {
      if (isDuplicate) return this.retire(connection);
      if (!this.home) return this.adopt(connection);
    }
    if (!this.home) return this.promote(connection);
    // A path that drops large packets (an MTU black hole) would pass the probe alone, and then stall calls.
    if (!this.home.health.isCutOff) connection.ping(PATH_PINGS);
    this.probe(connection);
  }

  onReply(connection: Connection, operation: Operation, reply: Reply): void {
    if (operation.call === undefined) return this.onProbeReply(connection, reply);
    if (reply.isCutOff) {
      const isKnown = connection.health.isCutOff;
      connection.health.noteCutOff();
      if (!isKnown) this.demand();
    } else if (reply.status < 500) {
      if (operation.isInLane) connection.health.quietTicks = 0;
      if (connection === this.home && this.seedDue === 0) this.seedFailures = 0;
    }
    this.listener.onReply(connection, operation, reply);
  }

  private onProbeReply(connection: Connection, reply: Reply): void {
    connection.health.onProbeReply(reply);
    if (!connection.health.isCutOff) this.failures.delete(connection.address.name);
    if (this.candidates.has(connection)) {
      if (connection.health.isCutOff && this.home) connection.close("The node cannot reach its cluster.");
      else this.promote(connection);
    }
    this.maintain();
  }

  onCapacity(connection: Connection): void {
    if (this.retired.size > 0 && this.retired.has(connection) && !connection.isBusy) connection.close(MOVED);
    this.listener.onCapacity(connection);
  }

  onClose(connection: Connection, reason: string, unanswered: Operation[], fatal?: KVError): void {
    const { address } = connection;
    const [wasHome, wasCandidate] = [connection === this.home, this.candidates.delete(connection)];
    this.connections.delete(connection);
    this.routes = [];
    if (wasHome) {
      this.home = undefined;
      this.nodes.forgetFailures();
      this.rebalanceLater();
      this.listener.emit("disconnect", address.name, reason);
    }
    this.listener.onLost(unanswered.filter(({ call }) => call !== undefined));
    if (this.retired.delete(connection) || this.isClosed) return;
    this.noteFailure(connection, reason, wasHome || wasCandidate);
    // Once the configuration has worked, a foreign response or a TLS error may be a load balancer's passing fault.
    const isFinal = fatal instanceof RefusedError || this.nodes.cluster === "";
    if (fatal && isFinal && !this.home && this.nodes.haveAllFailed) this.listener.onFatal(fatal);
    if (wasHome) this.replaceHome(undefined);
    // After a pause all connections may be dead. Finding that out for one after the other would take too long.
    if (connection.isOpen) for (const other of this.active()) this.probe(other);
  }

  private noteFailure({ address }: Connection, reason: string, delaysSeed: boolean): void {
    const now = (this.lastLoss = performance.now());
    this.nodes.noteFailure(address);
    if (this.nodes.learned.some(({ name }) => name === address.name)) {
      this.failures.set(address.name, { count: (this.failures.get(address.name)?.count ?? 0) + 1, time: now });
    }
    if (!this.home) {
      const hint = this.settings.beacons ? " No other node was found on the local networks." : "";
      this.lastFailure = `${address.name}: ${reason}${this.nodes.seeds.length === 1 ? hint : ""}`;
    }
    if (!delaysSeed) return;
    // The delay grows with each round through all seeds.
    const round = Math.floor(this.seedFailures++ / this.nodes.seeds.length);
    const delay = this.home && !this.home.health.isCutOff ? jitter(SEED_RETRY) : backOff(round);
    this.seedDue = now + delay;
    clearTimeout(this.timer);
    this.timer = setTimeout(this.maintain, delay + 2).unref();
  }
}
