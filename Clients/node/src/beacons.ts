// Finds nodes on the local networks by their beacons (Sources/ServerWire/ServerWire.docc/Beacons.md). It sends nothing.

import { createSocket, Socket } from "node:dgram";
import { isIP } from "node:net";
import { NetworkInterfaceInfo, networkInterfaces } from "node:os";
import { Address, makeAddress } from "./address";
import { checkInteger } from "./operation";
import { viewOf } from "./writer";
import { digest, xxh3 } from "./xxh3";

const GROUPS = { 4: "239.192.107.118", 6: "ff15::6b76:6400" };
/** The magic, the version and the kind HELLO. */
const HELLO = Buffer.from("kvd\x01\x01", "latin1");
const HEAD = 64;

export interface BeaconSettings {
  /** XXH3 of the cluster's name. */
  nameHash: Int32Array;
  port: number;
  groups: typeof GROUPS;
}

export function hashName(cluster: string): Int32Array {
  const name = Buffer.from(cluster);
  xxh3(viewOf(name), 0, name.length, 0, 0);
  return digest.slice();
}

export function beaconSettings(cluster = "kvd", port = 3099, multicastGroup?: string): BeaconSettings {
  const groups = { ...GROUPS };
  for (const group of multicastGroup?.split(",").map((text) => text.trim()) ?? []) {
    const family = isIP(group) as 0 | 4 | 6;
    if (family === 0 || !/^(22[4-9]\.|23\d\.|ff\w\w:)/i.test(group)) {
      throw new TypeError(`multicastGroup must list multicast addresses, but has ${JSON.stringify(group)}.`);
    }
    groups[family] = group;
  }
  return { nameHash: hashName(cluster), port: checkInteger(port, "discoveryPort", 1, 65535), groups };
}

function isFromMember(datagram: Buffer, nameHash: Int32Array): boolean {
  if (datagram.length <= HEAD + 8 || !HELLO.equals(datagram.subarray(0, 5))) return false;
  if (datagram.readUInt16LE(6) !== datagram.length || (datagram[HEAD + 8] & 1) === 0) return false;
  return datagram.readInt32LE(HEAD) === nameHash[0] && datagram.readInt32LE(HEAD + 4) === nameHash[1];
}

function broadcastAddress({ address, netmask }: NetworkInterfaceInfo): string {
  const mask = netmask.split(".").map(Number);
  return address.split(".").map((part, index) => Number(part) | (~mask[index] & 255)).join(".");
}

function ignoringErrors(action: () => void): void {
  try {
    action();
  } catch {
    // Not every interface supports multicast, and some sandboxes hide the interfaces.
  }
}

/** Binds only broadcast and multicast addresses, so it never takes a datagram that is meant for a local node. */
export class BeaconListener {
  private readonly sockets = new Set<Socket>();

  constructor(private readonly settings: BeaconSettings, private readonly onNode: (address: Address) => void) {
    let interfaces: [string, NetworkInterfaceInfo][] = [];
    ignoringErrors(() => {
      interfaces = Object.entries(networkInterfaces()).flatMap(([name, all = []]) =>
        all.map((info): [string, NetworkInterfaceInfo] => [name, info]));
    });
    const v4 = interfaces.map(([, info]) => info).filter(({ address }) => isIP(address) === 4);
    const v6 = new Set(interfaces.filter(([, { address }]) => isIP(address) === 6).map(([name]) => `::%${name}`));
    const subnets = v4.filter(({ netmask }) => !/\.25[45]$/.test(netmask));
    for (const address of new Set(["255.255.255.255", ...subnets.map(broadcastAddress)])) this.listen(address, []);
    this.listen(settings.groups[4], v4.map(({ address }) => address));
    if (v6.size > 0) this.listen(settings.groups[6], [...v6]);
  }

  close(): void {
    for (const socket of this.sockets) socket.close();
    this.sockets.clear();
  }

  /** @param memberships The interfaces on which to join `address` as a multicast group. */
  private listen(address: string, memberships: string[]): void {
    const socket = createSocket({ type: isIP(address) === 4 ? "udp4" : "udp6", reuseAddr: true }).unref();
    this.sockets.add(socket);
    socket.on("error", () => this.sockets.delete(socket) && socket.close());
    socket.on("message", (datagram, sender) => {
      if (isFromMember(datagram, this.settings.nameHash)) this.onNode(makeAddress(sender.address, sender.port, false));
    });
    socket.bind({ address, port: this.settings.port, exclusive: true }, () => {
      for (const membership of memberships) ignoringErrors(() => socket.addMembership(address, membership));
    });
  }
}
