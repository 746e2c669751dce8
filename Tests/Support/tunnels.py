"""Proxies between a library's scenario driver and a node, which lose or delay messages."""

import contextlib
import socket
import struct

from drivers import Driver, port_of
from node import lasts, until
from python_client import Proxy


class Tunnel(Proxy):
    """A proxy to the port that a library uses."""

    def __init__(self, library, node):
        self.is_silent = False
        super().__init__(node, port_of(library, node))

    def silence(self):
        """The node sees its connections end. Clients keep theirs, and can open more, but never get another byte."""
        self.is_silent = True
        self.on_request = self.on_response = lambda data: b""
        self.disconnect()

    def restore(self):
        self.is_silent = False
        super().restore()

    def lose_response_to(self, marker, delay=0):
        """Disconnects instead of passing on the response to the next request that contains `marker`."""
        def on_request(data):
            if marker in data:
                self.on_request, self.on_response = lambda data: data, lambda _: self.restore() or lasts(delay)
            return data

        self.on_request = on_request

    def _shut(self, *sockets):
        for connection in sockets:
            with contextlib.suppress(OSError):
                if not self.is_silent:
                    super()._shut(connection)
                elif connection.getpeername() == self.target:
                    # A reset, since a node still gives jobs to a connection that is only half closed.
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    connection.shutdown(socket.SHUT_RD)
                    connection.close()

    def __exit__(self, *details):
        self.is_silent = False
        super().__exit__(*details)


class DelayingTunnel(Tunnel):
    """Holds back the next request that contains `marker`, and disconnects its client but not the node."""

    marker = held = None

    def deliver(self):
        self.has_response = False
        self.held[0].sendall(self.held[1])
        until(lambda: self.has_response, "the node answers the late request")

    def _forward(self, source, destination, is_request):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if is_request and self.marker and self.marker in data:
                    self.marker, self.held = None, (destination, data)
                    return self._shut(source)
                if self.held and source is self.held[0]:
                    self.has_response = True
                else:
                    destination.sendall(data)
        self._shut(source, destination)


def behind(library, *tunnels, **options):
    addresses = [tunnel.address for tunnel in tunnels]
    return Driver(library, http=addresses, peer=addresses, **options)
