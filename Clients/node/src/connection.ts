import { randomBytes } from "node:crypto";
import * as net from "node:net";
import * as tls from "node:tls";
import type { Address } from "./address";
import { Backlog } from "./backlog";
import { describe, KVError, RefusedError, UnavailableError } from "./errors";
import { Health } from "./health";
import { NodeID, readNodeID } from "./nodes";
import { Code, Operation, Traffic } from "./operation";
import { readU64, Reply } from "./reply";
import { openSocket, SocketSettings, Upgrade } from "./socket";
import { bytesOf, headBound, padded, recordChecksum, sizeBound, viewOf, Writer } from "./writer";
import { digest, xxh3 } from "./xxh3";

const enum Kind { hello = 1, welcome, request, reply, ack, ping, pong, close }

const HEAD = 24;
const LONG_VALUE = 1;
const MAGIC = "kvd1";
/** The oldest protocol version that is supported, the first with synced writes, and the first with `deleteKeys`. */
const MIN_VERSION = 3;
const SYNC_VERSION = 4;
const DELETION_VERSION = 5;
/** The first version with consumer groups and waiting writes, and the first with error codes. */
export const QUEUE_VERSION = 5;
export const CODE_VERSION = 5;
const VERSION = QUEUE_VERSION;
/** Pages of changes are the longest frames, at about 16 MiB. */
const MAX_FRAME = 64 << 20;
/** Large values are written in chunks of this size, so that their progress shows. */
const CHUNK = 256 << 10;
/** The interval of `Connection.tick`, in milliseconds. */
export const TICK = 250;
const PING_TICKS = 2;
const SILENT_TICKS = 6;
const LOOKUP_TICKS = 20;
/** The kernel may buffer this much, and a PING has to wait behind it. */
const MAX_BUFFERED_CHUNKS = 16;

/** Shared by all connections: a frame is always completed before control returns to the event loop. */
let frame = new Writer(Buffer.allocUnsafeSlow(CHUNK));

export interface Welcome {
  cluster: string;
  node: NodeID;
  nameHash: number;
}

export interface ConnectionSettings extends SocketSettings {
  verifyReplies: boolean;
  token?: string;
}

export interface ConnectionListener {
  onWelcome(connection: Connection, welcome: Welcome): void;
  onReply(connection: Connection, operation: Operation, reply: Reply): void;
  /** The connection may have capacity for more operations. */
  onCapacity(connection: Connection): void;
  /** `fatal` is set if reconnecting will not help. */
  onClose(connection: Connection, reason: string, unanswered: Operation[], fatal?: KVError): void;
}

/** One connection to a node: the handshake, frames in both directions, and the detection of silence. */
export class Connection {
  readonly backlog = new Backlog();
  readonly health = new Health();
  isOpen = false;
  isClosed = false;
  node: NodeID | undefined = undefined;
  version = 0;
  /** Ticks since the last request. */
  idleTicks = 0;
  private upgrade: Upgrade | undefined;
  private readonly socket: net.Socket;
  private readonly id = randomBytes(16);
  private sendBinding = new Int32Array(2);
  private receiveBinding = new Int32Array(2);
  private frameLimit = 0;
  private valueLimit = 0;
  private keyLimit = 0;
  /** An operation of this size exceeds no limit. */
  private safeSize = 0;

  private lastRequest = 0;
  /** By request id. An operation is removed when its reply arrives. */
  private readonly requests = new Map<number, { operations: (Operation | undefined)[]; remaining: number }>();
  /** The operations of the next frame, and an upper bound for its size. */
  private batch: Operation[] = [];
  private batchSize = HEAD;
  private readonly unsent: Uint8Array[] = [];

  private readonly reply = new Reply();
  /** A frame that spans several reads. */
  private partial: Buffer | undefined;
  private partialLength = 0;

  private silentTicks = 0;
  private bytesSinceRead = 0;
  /** Grows when a large value is sent again: buffers may have hidden its progress on a slow link. */
  private ticksPerChunk = 1;

  constructor(
    readonly address: Address,
    private readonly settings: ConnectionSettings,
    private readonly listener: ConnectionListener,
  ) {
    const buffer = Buffer.allocUnsafeSlow(64 << 10);
    const view = viewOf(buffer);
    const onread = { buffer, callback: (length: number) => this.onRead(buffer, view, length) };
    this.socket = openSocket(address, settings, onread);
    if (!net.isIP(address.host)) this.silentTicks = -LOOKUP_TICKS;
    this.socket
      .setNoDelay()
      .unref()
      .on("lookup", () => (this.silentTicks = 0))
      .on("connect", () => (this.silentTicks = 0))
      .on("drain", () => this.onDrain())
      .on("error", (error) => this.onError(error))
      .on("end", () => this.close("The node closed the connection."))
      .on("close", () => this.close("The connection was closed."));
    this.upgrade = address.url && new Upgrade(address.url);
    if (this.upgrade) this.write(this.upgrade.request(settings.token));
    else this.sendHello();
  }

  /** Whether operations are unanswered, even if their calls have ended. The poll of the ring does not count. */
  get isBusy(): boolean {
    const { inFlight, size } = this.backlog;
    return inFlight[Traffic.ordinary] + inFlight[Traffic.poll] + inFlight[Traffic.send] + size > 0;
  }

  /** Returns an error if the node would not accept the operation. */
  check(operation: Operation): RefusedError | undefined {
    if (this.version < SYNC_VERSION && operation.conditions?.sync) {
      return new RefusedError(400, "Synced writes require kvd 0.4.0 or later on all nodes.");
    }
    if (this.version < DELETION_VERSION && operation.code === Code.deleteKeys) {
      return new RefusedError(405, "Deleting a prefix or a map requires kvd 0.5.0 or later on all nodes.");
    }
    if (this.version < QUEUE_VERSION && operation.code >= Code.takeMessages) {
      return new RefusedError(405, "Queues require kvd 0.5.0 or later on all nodes.");
    }
    return sizeBound(operation) <= this.safeSize ? undefined : this.checkExactly(operation);
  }

  private checkExactly(operation: Operation): RefusedError | undefined {
    if (Buffer.byteLength(operation.key) > this.keyLimit) {
      return new RefusedError(414, `The key exceeds the limit of ${this.keyLimit} bytes.`);
    }
    const { value = "" } = operation;
    if ((typeof value === "string" ? Buffer.byteLength(value) : value.length) > this.valueLimit) {
      return new RefusedError(413, `The value exceeds the limit of ${this.valueLimit} bytes.`);
    }
    const pointer = Buffer.byteLength(operation.conditions?.pointer ?? "");
    if (pointer > 0xffff || 1024 + pointer + Buffer.byteLength(operation.key) > this.frameLimit) {
      return new RefusedError(414, "The key or the JSON Pointer is too long.");
    }
    return undefined;
  }

  /** Adds an operation to the current frame. Call `flush` before returning to the event loop. */
  add(operation: Operation): void {
    const size = sizeBound(operation);
    if (this.batchSize + size > this.frameLimit) this.flush();
    operation.isInFlight = true;
    this.backlog.inFlight[operation.traffic]++;
    if (HEAD + size > this.frameLimit) return this.sendAlone(operation);
    this.batch.push(operation);
    this.batchSize += size;
  }

  flush(): void {
    if (this.batch.length === 0) return;
    frame.end = this.batchSize = HEAD;
    frame.operations(this.batch);
    this.seal(frame, Kind.request, 0, this.batch.length, this.register(this.batch));
    this.batch = [];
    const bytes = frame.buffer.subarray(0, frame.end);
    // A plain socket usually takes all bytes at once, so that the buffer can be reused without a copy.
    if (this.socket instanceof tls.TLSSocket || this.socket.writableLength > 0) return this.write(Buffer.from(bytes));
    this.write(bytes);
    if (this.socket.writableLength > 0) frame = new Writer(Buffer.allocUnsafeSlow(CHUNK));
  }

  /** Counts ticks rather than time, so that a blocked event loop is not mistaken for a silent node. */
  tick(): void {
    this.idleTicks = this.isBusy ? 0 : this.idleTicks + 1;
    // An idle client sends no pings.
    if (this.isOpen && !this.isBusy) return;
    const chunks = Math.min(Math.floor(this.bytesSinceRead / CHUNK), MAX_BUFFERED_CHUNKS);
    if (++this.silentTicks > SILENT_TICKS + chunks * this.ticksPerChunk) {
      this.close("The node does not respond.");
    } else if (this.isOpen && this.silentTicks === PING_TICKS) {
      this.ping(1);
    }
  }

  /** The node responds to each ping, before it replies to any later operation. */
  ping(count: number): void {
    const ping = new Writer(Buffer.alloc(HEAD));
    ping.end = HEAD;
    this.seal(ping, Kind.ping, 0, 0, 0);
    this.write(Buffer.alloc(count * HEAD, ping.buffer));
  }

  /** @param lastExecuted The id of the last request that the node may have executed. */
  close(reason: string, fatal?: KVError, lastExecuted = Infinity): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.socket.destroy();
    const unanswered: Operation[] = [];
    for (const [id, { operations }] of this.requests) {
      for (const operation of operations) {
        if (operation === undefined) continue;
        operation.isInFlight = false;
        if (operation.isWrite && id <= lastExecuted) operation.mayBeApplied = true;
        operation.attempts++;
        unanswered.push(operation);
      }
    }
    this.requests.clear();
    this.listener.onClose(this, reason, unanswered.concat(this.backlog.takeAll()), fatal);
  }

  private sendHello(): void {
    const { token } = this.settings;
    const hello = new Writer(Buffer.alloc(token ? padded(106 + token.length) : 104));
    hello.buffer.write(MAGIC, 24);
    hello.buffer.set([VERSION, 0, 1], 28);
    hello.buffer.set(this.id, 48);
    if (token) {
      hello.buffer.writeUInt16LE(token.length, 104);
      hello.buffer.write(token, 106);
    }
    hello.end = hello.buffer.length;
    this.seal(hello, Kind.hello, 0, 0, 0);
    this.write(hello.buffer);
  }

  /** Sends an operation in a frame of its own, followed by its value. */
  private sendAlone(operation: Operation): void {
    const value = bytesOf(operation);
    this.ticksPerChunk = Math.max(this.ticksPerChunk, 1 + 3 * operation.attempts);
    const isLong = value.length > 8;
    const head = new Writer(Buffer.allocUnsafe(HEAD + headBound(operation) + 8));
    head.end = HEAD;
    head.operation(operation, isLong ? value : undefined);
    this.seal(head, Kind.request, isLong ? LONG_VALUE : 0, 1, this.register([operation]));
    this.write(head.buffer.subarray(0, head.end));
    for (let at = 0; isLong && at < value.length; at += CHUNK) this.write(value.subarray(at, at + CHUNK));
  }

  private register(operations: Operation[]): number {
    this.idleTicks = 0;
    this.requests.set(++this.lastRequest, { operations, remaining: operations.length });
    return this.lastRequest;
  }

  /** Fills in the head of a frame. */
  private seal({ view, end }: Writer, kind: Kind, flags: number, count: number, id: number): void {
    view.setUint32(0, end, true);
    view.setUint32(4, kind | (flags << 8) | (count << 16), true);
    view.setUint32(16, id >>> 0, true);
    view.setUint32(20, id / 2 ** 32, true);
    checksum(view, 0, this.sendBinding);
    view.setInt32(8, digest[0], true);
    view.setInt32(12, digest[1], true);
  }

  private write(bytes: Uint8Array): void {
    this.bytesSinceRead += bytes.length;
    if (this.backlog.isCongested) this.unsent.push(bytes);
    else this.backlog.isCongested = !this.socket.write(bytes);
  }

  private onDrain(): void {
    this.silentTicks = 0;
    this.backlog.isCongested = false;
    while (this.unsent.length > 0 && !this.backlog.isCongested) {
      this.backlog.isCongested = !this.socket.write(this.unsent.shift()!);
    }
    this.listener.onCapacity(this);
  }

  private onError(error: NodeJS.ErrnoException): void {
    const isPlain = error.message.includes("wrong version number");
    const reason = isPlain ? "The node does not use TLS." : `${describe(error).trim()}.`;
    const isUntrusted = this.socket instanceof tls.TLSSocket && Boolean(this.socket.authorizationError);
    const isFatal = !this.isOpen && (isPlain || isUntrusted || error.code?.startsWith("ERR_SSL_"));
    this.close(reason, isFatal ? new UnavailableError(`TLS failed: ${reason}`, { cause: error }) : undefined);
  }

  private onRead(buffer: Buffer, view: DataView, length: number): boolean {
    this.silentTicks = this.bytesSinceRead = 0;
    try {
      for (let at = 0; at < length && !this.isClosed; ) {
        if (this.upgrade) at = this.continueUpgrade(this.upgrade, buffer.subarray(0, length));
        else if (this.partial) at = this.continueFrame(this.partial, buffer, at, length);
        else at = this.beginFrame(buffer, view, at, length);
      }
    } catch (error) {
      this.close(describe(error), error instanceof KVError ? error : undefined);
    }
    this.listener.onCapacity(this);
    return true;
  }

  private continueUpgrade(upgrade: Upgrade, chunk: Buffer): number {
    if (upgrade.read(chunk)) {
      this.upgrade = undefined;
      this.sendHello();
    }
    return chunk.length;
  }

  private beginFrame(buffer: Buffer, view: DataView, at: number, end: number): number {
    const size = this.frameSize(view, at, end - at);
    if (size <= end - at) {
      this.onFrame(buffer, view, at, size);
      return at + size;
    }
    this.partial = Buffer.allocUnsafe(size);
    this.partialLength = 0;
    return at;
  }

  private continueFrame(partial: Buffer, buffer: Buffer, at: number, end: number): number {
    const copied = buffer.copy(partial, this.partialLength, at, end);
    this.partialLength += copied;
    if (this.partialLength === partial.length) {
      const view = viewOf(partial);
      const size = this.frameSize(view, 0, partial.length);
      this.partial = size > partial.length ? Buffer.allocUnsafe(size) : undefined;
      if (this.partial) partial.copy(this.partial);
      else this.onFrame(partial, view, 0, size);
    }
    return at + copied;
  }

  /** The size of a frame with its long value, as far as the available bytes show it. */
  private frameSize(view: DataView, at: number, available: number): number {
    if (available < HEAD) return HEAD;
    const length = view.getUint32(at, true);
    if (length < HEAD || length > MAX_FRAME || view.getUint8(at + 4) > Kind.close) {
      if (this.isOpen) throw new Error("Received a malformed frame.");
      throw new UnavailableError("This is not a kvd peer port. Use that of --peer (3100), or an http:// address.");
    }
    if (available < length || !(view.getUint8(at + 5) & LONG_VALUE)) return length;
    this.verify(view, at);
    return 2 * HEAD + view.getUint32(at + 2 * HEAD, true);
  }

  private verify(view: DataView, at: number): void {
    checksum(view, at, this.receiveBinding);
    if (digest[0] !== view.getInt32(at + 8, true) || digest[1] !== view.getInt32(at + 12, true)) {
      throw new Error("Received a frame with a wrong checksum.");
    }
  }

  private onFrame(buffer: Buffer, view: DataView, at: number, size: number): void {
    const kind = buffer[at + 4];
    if (kind !== Kind.reply || this.settings.verifyReplies) {
      this.verify(view, at);
      verifyLongValue(buffer, view, at, size);
    }
    if (kind === Kind.reply) this.onReplies(buffer, view, at, size);
    else if (kind === Kind.welcome) this.onWelcome(buffer.subarray(at, at + size));
    else if (kind === Kind.close) this.onCloseFrame(buffer.subarray(at, at + size));
  }

  private onReplies(buffer: Buffer, view: DataView, start: number, size: number): void {
    this.reply.beginFrame(buffer, view, start + size);
    const id = view.getUint32(start + 16, true) + view.getUint32(start + 20, true) * 2 ** 32;
    const request = this.requests.get(id);
    for (let count = view.getUint16(start + 6, true), at = start + HEAD; count > 0 && !this.isClosed; count--) {
      const index = view.getUint16(at, true);
      const operation = request?.operations[index];
      if (request === undefined || operation === undefined) throw new Error("Received an unexpected reply.");
      at = this.reply.read(at);
      request.operations[index] = undefined;
      if (--request.remaining === 0) this.requests.delete(id);
      operation.isInFlight = false;
      this.backlog.inFlight[operation.traffic]--;
      this.listener.onReply(this, operation, this.reply);
    }
  }

  private onWelcome(welcome: Buffer): void {
    this.version = welcome.readUInt16LE(28);
    if (this.version < MIN_VERSION) throw new UnavailableError("This client requires kvd 0.3.0 or later.");
    if (this.version === MIN_VERSION) this.backlog.limitForOldNode();
    const [cluster, node, session] = [welcome.subarray(32, 48), welcome.subarray(48, 64), welcome.subarray(80, 88)];
    this.sendBinding = binding([cluster, this.id, node, session]);
    this.receiveBinding = binding([cluster, node, this.id, session]);
    this.frameLimit = Math.min(welcome.readUInt32LE(88), CHUNK);
    this.valueLimit = welcome.readUInt32LE(92);
    this.keyLimit = Math.min(welcome.readUInt32LE(96), 0xffff);
    this.safeSize = Math.min(this.keyLimit, this.valueLimit, this.frameLimit - HEAD);
    const nameHash = welcome.readUInt32LE(100);
    this.node = readNodeID(node, 0);
    this.listener.onWelcome(this, { cluster: cluster.toString("hex"), node: this.node, nameHash });
  }

  private onCloseFrame(close: Buffer): void {
    const reason = close.toString("utf8", 32, 32 + close.readUInt16LE(26));
    const status = { 17: 401, 18: 400 }[close.readUInt16LE(24)];
    this.close(reason, status === undefined ? undefined : new RefusedError(status, reason), readU64(close, 16));
  }
}

function verifyLongValue(buffer: Buffer, view: DataView, at: number, size: number): void {
  const valueStart = at + view.getUint32(at, true);
  if (valueStart === at + size) return;
  const expected = recordChecksum(view, at + 2 * HEAD, valueStart, buffer.subarray(valueStart, at + size));
  if (expected !== view.getInt32(at + 2 * HEAD + 4, true)) throw new Error("Received a value with a wrong checksum.");
}

function binding(parts: Buffer[]): Int32Array {
  xxh3(viewOf(Buffer.concat(parts)), 0, 56, 0, 0);
  return digest.slice();
}

/** Leaves the checksum of the frame at `at` in `digest`. */
function checksum(view: DataView, at: number, binding: Int32Array): void {
  const length = view.getInt32(at, true);
  xxh3(view, at + 16, length - 16, view.getInt32(at + 4, true) ^ binding[1], length ^ binding[0]);
}
