"""A name server on a host of a `namespaces.Network`, and hosts that ask it."""

import shutil
import socket
import struct
import threading
from pathlib import Path

ADDRESS, ANY_CLASS = 1, 1
NO_SUCH_NAME = 3


class NameServer:
    """Answers questions for IPv4 addresses (RFC 1035) with what `names` says now; nothing while `is_silent`.

    With `after_dead`, clients ask a server first that never answers, so each look-up takes a second more."""

    def __init__(self, host, clients, after_dead=False):
        self.names = {}
        self.is_silent = False
        self._folders = []
        self._dead = []
        self._socket = host.socket(53, host.address)
        for client in clients:
            # Of `ip netns exec`: what lies there takes the place of the file in /etc.
            folder = Path("/etc/netns", client.namespace)
            folder.mkdir(parents=True)
            self._folders.append(folder)
            if after_dead:
                self._dead.append(client.socket(53, "127.0.0.1"))
            first = "nameserver 127.0.0.1\n" if after_dead else ""
            Path(folder, "resolv.conf").write_text(f"{first}nameserver {host.address}\noptions timeout:1 attempts:1\n")
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # A word to itself ends the thread, which may be waiting.
        self._socket.sendto(b"", self._socket.getsockname())
        self._thread.join(10)
        for each in [self._socket, *self._dead]:
            each.close()
        for folder in self._folders:
            shutil.rmtree(folder, ignore_errors=True)

    def _serve(self):
        while True:
            try:
                question, client = self._socket.recvfrom(2048)
            except TimeoutError:
                continue
            if not question:
                return
            if not self.is_silent:
                self._socket.sendto(self._answer(question), client)

    def _answer(self, question):
        labels, place = [], 12
        while count := question[place]:
            labels.append(question[place + 1:place + 1 + count].decode())
            place += 1 + count
        kind, = struct.unpack_from(">H", question, place + 1)
        addresses = self.names.get(".".join(labels).lower(), [])
        found = addresses if kind == ADDRESS else []
        head = question[:2] + struct.pack(
            ">HHHHH", 0x8580 if addresses else 0x8580 | NO_SUCH_NAME, 1, len(found), 0, 0)
        # Each record names the question by its place, and lives for a second.
        records = [struct.pack(">HHHIH", 0xC00C, ADDRESS, ANY_CLASS, 1, 4) + socket.inet_aton(address)
                   for address in found]
        return head + question[12:place + 5] + b"".join(records)
