export interface Address {
  host: string;
  port: number;
  /** `host:port`, or the URL. */
  name: string;
  /** Whether it was learned from the cluster's ring. */
  isLearned: boolean;
  /** Set for an HTTP port or proxy, through which the connection is upgraded. */
  url?: URL;
}

export function makeAddress(host: string, port: number, isLearned: boolean): Address {
  return { host, port, name: host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`, isLearned };
}

export function parseAddress(text: string): Address {
  const address = /^\s*https?:\/\//i.test(text) ? parseURL(text) : parseHost(text);
  if (address && address.port > 0 && address.port < 65536) return address;
  const shown = JSON.stringify(text.replace(/\/\/.*@/, "//…@"));
  throw new TypeError(`Invalid address ${shown}. Use HOST, HOST:PORT, [IPV6]:PORT or http(s)://HOST[:PORT][/PREFIX].`);
}

function parseHost(text: string): Address | undefined {
  const match = /^(?:\[([\da-f:.]+)\]|([\w.-]+))(?::(\d+))?$/i.exec(text.trim());
  return match ? makeAddress(match[1] ?? match[2], Number(match[3] ?? 3100), false) : undefined;
}

function parseURL(text: string): Address | undefined {
  let url: URL;
  try {
    url = new URL(text);
  } catch {
    return undefined;
  }
  if (url.username || url.password || url.search || url.hash) return undefined;
  const port = Number(url.port || (url.protocol === "https:" ? 443 : 80));
  return { host: url.hostname.replace(/[[\]]/g, ""), port, name: url.href.replace(/\/+$/, ""), isLearned: false, url };
}
