"""A server that says what a test wants, for clients of kvd to meet."""

import contextlib
import socket
import threading


class Scripted:
    """A server that answers what the test says: `answer(head)` returns the bytes, `pieces` cuts them."""

    def __init__(self, answer, pieces=lambda data: [data], requests_end=b"\r\n\r\n"):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = "http://127.0.0.1:%d" % self.listener.getsockname()[1]
        self.answer, self.pieces, self.requests_end = answer, pieces, requests_end
        self.requests = []
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def _accept(self):
        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection):
        held = b""
        with connection, contextlib.suppress(ConnectionError):
            while data := connection.recv(65536):
                held += data
                *heads, held = held.split(self.requests_end)
                self.requests += heads
                answers = b"".join(self.answer(head) for head in heads)
                for piece in self.pieces(answers):
                    connection.sendall(piece)
                if b"Connection: close" in answers:
                    return

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # Closing alone leaves `accept` waiting. Interrupted, it would begin again with whatever has the descriptor's
        # number then: the listener of the next test.
        self.listener.shutdown(socket.SHUT_RDWR)
        self._acceptor.join()
        self.listener.close()


def http_answer(body=b"v" * 10, status=b"200 OK", extra=b""):
    return b"HTTP/1.1 %s\r\n%sContent-Length: %d\r\n\r\n%s" % (status, extra, len(body), body)
