"""Runs the phases, and ends the run when a node exits, an actor fails or a deadline passes."""

import threading
import time
import traceback
from collections import Counter
from random import Random

import checker
import figures
from actors import Appender, paused
from dataset import Dataset
from followers import Stream

FULL_SIZE = 10_000_000


class Failure(Exception):
    """The run can't continue."""


def describe(error):
    """The message of a failed assertion; a traceback if there is none."""
    if isinstance(error, AssertionError) and error.args and isinstance(error.args[0], str):
        return str(error)
    return "".join(traceback.format_exception(error))


def phase_seconds(keys):
    """The time that a phase may take."""
    return 120 + 180 * keys / FULL_SIZE


class Run:
    """The state that phases share: the nodes, the model, the actors and the results."""

    def __init__(self, fleet, folder, keys, atomic_keys, seed, deadline):
        self.fleet, self.folder, self.keys, self.seed, self.deadline = fleet, folder, keys, seed, deadline
        self.random = Random(seed)
        self.default = Dataset("default", keys, seed)
        self.atomic = Dataset("atomic", atomic_keys, seed, is_atomic=True)
        self.short_lived = Dataset("short-lived", keys // 50, seed, ttl=5000)
        long_lived = Dataset("long-lived", keys // 50, seed, ttl=86_400_000)
        self.datasets = [self.default, self.atomic, long_lived, self.short_lived]
        self.snapshot = folder / "snapshot.kvd"
        # What phases leave for later ones: metrics by node, and (low, high) by writer and by dataset.
        self.before_join, self.snapshot_bounds = {}, {}
        self.interrupted_appends = self.checked_appends = 0
        # Seconds for a phase, and for copies and followers to catch up.
        self.phase_seconds = phase_seconds(keys)
        self.patience = 20 + 40 * keys / FULL_SIZE
        self.actors, self.retired = [], []
        self.passed, self.failures = 0, []
        self.figures = []
        self.totals = Counter({f"keys of {dataset.name}": dataset.count for dataset in self.datasets})
        self._began = time.monotonic()
        self._phase = None

    # For phases

    def note(self, text):
        print(f"{time.monotonic() - self._began:6.1f} s    {text}", flush=True)

    def expect(self, what, differences):
        """Records the result of a check. The run continues after a difference."""
        if not differences:
            self.passed += 1
            self.note(f"ok: {what}")
            return
        more = [f"and {len(differences) - 8:,} more"] if len(differences) > 8 else []
        self._fail("\n      ".join([f"{what}:", *differences[:8], *more]))

    def start_actors(self, actors):
        self.actors = self.actors + actors
        for actor in actors:
            actor.start()

    def stop_actors(self):
        """Stops all actors after a last checkpoint, and returns them."""
        self.checkpoint(is_last=True)
        stopped, self.actors = self.actors, []
        self.retired += stopped
        return stopped

    def abandon_actors(self):
        """Ends all actors while no node is running, so that none repeats its last request. Returns them."""
        abandoned, self.actors = self.actors, []
        self.fleet.is_stopped = True
        for actor in abandoned:
            actor.join()
        self.fleet.is_stopped = False
        for actor in abandoned:
            assert not actor.error, f"{actor.name}: {describe(actor.error)}"
        self.retired += abandoned
        return abandoned

    def wait_for_writers(self):
        """Waits until every writer has begun and finished another step."""
        for actor, done in [(actor, actor.done) for actor in self.actors if actor.is_writer]:
            self.fleet.wait(lambda: actor.done > done + 1, f"{actor.name} to make progress")

    def checkpoint(self, is_last=False):
        """Pauses the writers and compares their data, the mirrors and the copies, before later phases hide a fault."""
        self.wait_for_writers()
        with paused(self.actors):
            for what, check in [
                ("counters, accounts, keys, logs and mirrors", lambda: checker.check_actors(self.fleet, self.actors)),
                ("digests of all copies", checker.digest_check(self.fleet)),
            ]:
                self.expect(what, checker.eventually(self.fleet, check, self.patience, self.note))
            for actor in self.actors:
                actor.is_stopped = is_last

    # Supervision

    def execute(self, phases):
        try:
            for self._phase, function, has_checkpoint in phases:
                print(f"{time.monotonic() - self._began:6.1f} s  {self._phase}", flush=True)
                self._measure(function)
                self.passed += 1
                if has_checkpoint:
                    self._supervise(Run.checkpoint)
        except Failure as failure:
            self._fail(str(failure))
            self._save_status()

    def _fail(self, text):
        self.failures.append(f"{self._phase}: {text}")
        self.note(f"FAILED: {text}")

    def _measure(self, function):
        def phase(run):
            began, cpu = time.monotonic(), time.process_time()
            earlier = [node for node in self.fleet.started if node not in self.fleet.nodes]
            for node in self.fleet.nodes:
                node.reset_phase_peak()
            node_cpu = sum(node.cpu_seconds for node in self.fleet.started)
            function(run)
            seconds = time.monotonic() - began
            for node in self.fleet.nodes:
                self.fleet.sample(node)
            nodes = [node for node in self.fleet.started if node not in earlier]
            peaks = {node.label: node.phase_peak for node in nodes}
            turn = figures.longest_turn(nodes)
            node_cpu = sum(node.cpu_seconds for node in self.fleet.started) - node_cpu
            self.figures.append(
                figures.PhaseFigures(self._phase, seconds, node_cpu, time.process_time() - cpu, peaks, turn))
            self.note(f"took {seconds:.1f} s; peak {figures.mebibytes(max(peaks.values()))}; longest turn {turn}")

        self._supervise(phase)

    def _supervise(self, function):
        errors = []

        def work():
            try:
                function(self)
            except Exception as error:
                errors.append(error)

        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        began = time.monotonic()
        while True:
            thread.join(0.2)
            is_finished = not thread.is_alive()
            self._check_processes()
            if errors:
                raise Failure(describe(errors[0]))
            if is_finished:
                return
            if time.monotonic() > min(began + self.phase_seconds, self.deadline):
                limit = "the soak test's time limit" if time.monotonic() > self.deadline else "its deadline"
                waiting = f", waiting for {self.fleet.waiting_for}" if self.fleet.waiting_for else ""
                raise Failure(f"exceeded {limit} after {time.monotonic() - began:.0f} s{waiting}")

    def _check_processes(self):
        for node in self.fleet.crashed():
            code = node.wait()
            raise Failure("\n      ".join([f"{node.label} exited unexpectedly with code {code}:", *node.lines[-15:]]))
        for actor in self.actors:
            if actor.error:
                raise Failure(f"{actor.name}: {describe(actor.error)}")

    def _save_status(self):
        """Saves what the remaining nodes say about themselves."""
        for node in self.fleet.nodes:
            node.sample_process()
            with (self.folder / f"{node.label}.status").open("wb") as file:
                for target in ("/readyz?verbose", "/v1/cluster", "/metrics"):
                    if not (response := self.fleet.request(node, target, timeout=3)):
                        break
                    file.write(response.body + b"\n")

    def summary(self):
        actors, totals = self.retired + self.actors, self.totals.copy()
        totals["background writes"] = sum(actor.done * actor.batch for actor in actors if actor.is_writer)
        totals["log messages"] = sum(actor.done * actor.batch for actor in actors if isinstance(actor, Appender))
        totals["events received"] = sum(actor.events for actor in actors if isinstance(actor, Stream))
        totals.update({f"retries ({reason})": count for reason, count in sorted(self.fleet.retries.items())})
        if writers := [actor for actor in actors if actor.is_writer]:
            slowest = max(writers, key=lambda actor: actor.longest_step)
            totals[f"slowest write ({slowest.name}), ms"] = round(slowest.longest_step * 1000)
        totals["seconds"] = round(time.monotonic() - self._began)
        return figures.summary(self.figures, self.fleet.started, totals)
