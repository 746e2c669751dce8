"""Writes and lists datasets over the binary protocol, thousands of keys at a time."""

import struct
import time
from array import array

import frames
from fleet import CONNECTION_ERRORS, RETRYABLE, Client, parallel

# Keys per round trip.
BATCH = 2000
LIST_VALUES = 18
# The value of that operation: in hash order, with values, without bounds.
WITH_VALUES = struct.pack("<BB38x", 0, 2)


class BulkClient:
    """One connection. With a `node` it stays with that one, else it moves to the next after a failure."""

    def __init__(self, fleet, node=None):
        self.fleet, self.node = fleet, node
        self._connection = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self._connection:
            self._connection.close()
        self._connection = None

    def _retry(self, attempt):
        """Calls `attempt` with a connection until it returns no results that ask for a retry."""
        deadline = time.monotonic() + Client.RETRY_SECONDS
        while True:
            try:
                self._connection = self._connection or self.fleet.frames(self.node or self.fleet.next_node())
                if not (failures := attempt(self._connection)):
                    return
                reason, detail = str(failures[0].status), failures[0].sentence
            except CONNECTION_ERRORS as error:
                reason, detail = "connection", repr(error)
            except AssertionError as error:
                # How FrameConnection reports a node that died while it was sending.
                if not str(error).startswith("closed inside a frame"):
                    raise
                reason, detail = "connection", str(error)
            self.close()
            self.fleet.retries[reason] += 1
            assert time.monotonic() < deadline, f"a batch failed for {Client.RETRY_SECONDS} s: {detail}"
            self.fleet.pause(0.05)

    def write(self, dataset, indices):
        """Brings keys to the generations that the model has for them. Returns when a majority has them all."""
        pending = indices

        def attempt(connection):
            nonlocal pending
            starts = self._send(connection, dataset, pending)
            failures = []
            for result in connection.acknowledged(connection.number)[1]:
                index = pending[starts[result.request] + result.index]
                if result.status in RETRYABLE:
                    failures.append((index, result))
                else:
                    assert result.status == 404 and dataset.value(index) is None, (
                        f"writing {dataset.name}/{dataset.key(index).decode()}: {result.status} {result.sentence}")
            pending = array("I", (index for index, _ in failures))
            return [result for _, result in failures]

        if indices:
            dataset.note_write()
            self._retry(attempt)
            dataset.note_write()

    @staticmethod
    def _send(connection, dataset, indices):
        """Returns where in `indices` each request starts, by its number."""
        starts, done = {}, 0
        while done < len(indices):
            count, payload = dataset.encode(indices[done:])
            if count:
                connection.send(frames.frame(frames.REQUEST, connection.next(), payload, connection.outgoing, count))
            else:
                index = indices[done]
                connection.post_long(dataset.key(index), dataset.value(index), answer=frames.WITH_ACK,
                                     map_name=dataset.wire_name, ttl=dataset.ttl(index))
            starts[connection.number] = done
            done += count or 1
        return starts

    def update(self, dataset, indices):
        """Writes the next generation of these keys."""
        dataset.advance(indices)
        self.write(dataset, indices)

    def ask(self, operations):
        results = []

        def attempt(connection):
            results[:] = connection.ask(*operations)
            return [result for result in results if result.status in RETRYABLE]

        self._retry(attempt)
        return results

    def read(self, dataset, indices):
        """The records of these keys; None for those that don't exist."""
        results = self.ask([frames.operation(frames.GET, dataset.key(index), map_name=dataset.wire_name)
                            for index in indices])
        for result in results:
            assert result.status in (200, 404), f"reading from {dataset.name}: {result.status} {result.sentence}"
        return [result.record for result in results]

    def pages(self, dataset, partition):
        """Yields (records, count) for the pages of one partition. A node that holds it lists its own copy."""
        position, tag = partition, 0
        while position == partition:
            page = (partition, partition + 1, tag, BATCH, 1 << 18)
            result, = self.ask([frames.operation(LIST_VALUES, b"/", WITH_VALUES, page=page,
                                                 map_name=dataset.wire_name)])
            assert result.status == 200, f"listing {dataset.name}: {result.status} {result.sentence}"
            position, _, tag, count, _ = struct.unpack_from("<HHIII", result.value)
            if count:
                yield result.value[16:], count


def load(fleet, dataset):
    """Writes the next generation of every key, over two connections to each node, whoever owns the keys."""
    starts = iter(range(0, dataset.count, BATCH))

    def work(node):
        with BulkClient(fleet, node) as client:
            for start in starts:
                client.update(dataset, array("I", range(start, min(start + BATCH, dataset.count))))

    parallel(work, fleet.nodes * 2)
