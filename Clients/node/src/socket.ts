// Opens the socket of a connection: TCP or TLS, and the upgrade of an HTTP connection to frames.

import * as net from "node:net";
import * as tls from "node:tls";
import type { Address } from "./address";
import { KVError, RefusedError, UnavailableError } from "./errors";

export interface SocketSettings {
  tls?: tls.ConnectionOptions;
  /** The name against which learned nodes are verified, unless they advertise one. */
  firstHost?: string;
}

export function openSocket(address: Address, settings: SocketSettings, onread: net.OnReadOpts): net.Socket {
  // Before Node.js 22 the mark is 16 KiB, and each larger frame costs a `drain` event.
  const highWaterMark = 64 << 10;
  const options = { host: address.host, port: address.port, autoSelectFamily: true, onread, highWaterMark };
  if (!settings.tls) return net.connect(options);
  const name = address.isLearned && net.isIP(address.host) ? settings.firstHost ?? address.host : address.host;
  return tls.connect({ ...identity(name, settings.tls), ...options });
}

/** Adds the name that the node's certificate must have, unless the options set one. */
function identity(host: string, options: tls.ConnectionOptions): tls.ConnectionOptions {
  const name = options.servername ?? host;
  const check = options.checkServerIdentity ?? tls.checkServerIdentity;
  const servername = net.isIP(name) ? undefined : name;
  return { ...options, servername, checkServerIdentity: (_, certificate) => check(name, certificate) };
}

const MAX_RESPONSE_HEAD = 64 << 10;

/** The request `GET /v1/frames`, and its response. */
export class Upgrade {
  private response = "";

  constructor(private readonly url: URL) {}

  request(token: string | undefined): Buffer {
    const { host, pathname } = this.url;
    const lines = [`GET ${pathname.replace(/\/+$/, "")}/v1/frames HTTP/1.1`, `Host: ${host}`];
    if (token) lines.push(`Authorization: Bearer ${token}`);
    return Buffer.from([...lines, "Connection: Upgrade", "Upgrade: kvd", "", ""].join("\r\n"));
  }

  /** Returns true once the upgrade is complete. Nothing follows the response, since the node waits for HELLO. */
  read(chunk: Buffer): boolean {
    this.response += chunk.toString("latin1");
    if (this.response.length < 12) return false;
    const status = Number(/^HTTP\/1\.\d (\d{3})/.exec(this.response)?.[1]);
    if (status !== 101) throw this.failure(status);
    if (this.response.length > MAX_RESPONSE_HEAD) throw new Error("The response to the upgrade is too long.");
    return this.response.includes("\r\n\r\n");
  }

  /** A `KVError` if another attempt will not help. */
  private failure(status: number): KVError | Error {
    if (Number.isNaN(status)) return new UnavailableError("This is not an HTTP port. Omit http:// for a peer port.");
    const message = `The upgrade to frames got the status ${status}.`;
    if (status >= 500 || status === 408 || status === 429) return new Error(message);
    if (status === 401 || status === 403) return new RefusedError(status, `${message} Check the token.`);
    return new UnavailableError(
      `${message} It requires kvd 0.5.0, and a proxy that passes on the headers Connection and Upgrade.`,
    );
  }
}
