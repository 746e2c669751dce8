"""The programs of docs/recipes.md do what the page says while nodes are killed."""

import os
import re
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

import kvd
import leftovers
from node import ROOT, Node, lasts, own_cluster, until
from python_client import address, background

PAGE = ROOT / "docs/recipes.md"
PROGRAMS = re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(), re.DOTALL | re.MULTILINE)
CLIENTS = 32


class Machines:
    """Three nodes of one cluster, and the page's programs as a module that knows them."""

    def __init__(self):
        self.cluster = own_cluster()
        with ThreadPoolExecutor(3) as pool:
            self.nodes = list(pool.map(lambda _: self.start(), range(3)))
        self.programs = self.load(PROGRAMS)
        self.kv = self.programs.kv

    def load(self, programs):
        module = types.ModuleType("recipes")
        with mock.patch.dict(os.environ, KVD_NODES=",".join(map(address, self.nodes))):
            exec(compile("".join(programs), str(PAGE), "exec"), module.__dict__)
        return module

    def start(self, *arguments):
        node = Node("--cluster", self.cluster, "--expect", "3", *arguments, memory="64MiB", limits={"evictAfter": 1000})
        leftovers.share(node.process)
        return node

    def replace_one(self):
        """Kills the node that the client uses, and starts another, which is ready when one more could be lost."""
        node = next((node for node in self.nodes if address(node) in repr(self.kv)), self.nodes[0])
        node.process.kill()
        node.process.wait(20)
        self.nodes.remove(node)
        self.nodes.append(self.start("--http", address(node)))

    def while_one_is_replaced(self, act, at_least=1):
        """What `act` returned each time, called again and again while a node is killed and replaced.

        One call may wait for all of the failover. So calls go on afterwards, until there were `at_least` of them."""
        returned = []
        with ThreadPoolExecutor(1) as pool:
            replacement = pool.submit(self.replace_one)
            while not replacement.done() or len(returned) < at_least:
                returned.append(act(len(returned)))
            replacement.result()
        return returned

    def stop(self):
        self.kv.close()
        for node in self.nodes:
            node.process.kill()
            node.process.wait(20)


@pytest.fixture(scope="module")
def machines():
    machines = Machines()
    yield machines
    machines.stop()


@pytest.fixture
def programs(machines):
    return machines.programs


@pytest.fixture(scope="module")
def crowd(machines):
    """The programs for many processes, each with its own client."""
    crowd = [machines.load(text for text in PROGRAMS if ".replica(" not in text) for _ in range(CLIENTS)]
    yield crowd
    for programs in crowd:
        programs.kv.close()


def repeat_through_failure(machines, crowd, act):
    """Returns the results of `act(programs)`, which all clients repeat before, during and after the loss of a node."""
    results, stop = [], threading.Event()

    def repeat(programs):
        while not stop.is_set():
            results.append(act(programs))

    clients = [background(repeat, programs) for programs in crowd]
    try:
        until(lambda: len(results) >= CLIENTS, "the clients have started", 30)
        machines.replace_one()
        wanted = len(results) + 4 * CLIENTS
        until(lambda: len(results) >= wanted, "the clients continue", 60)
    finally:
        stop.set()
        for client in clients:
            client.result(60)
    return results


def test_each_program_is_short():
    _, *programs = ([line for line in text.splitlines() if line] for text in PROGRAMS)
    assert len(programs) == 11 and max(map(len, programs)) <= 12


def test_sessions_live_while_they_are_used(machines, programs):
    tokens = [programs.open_session(f"user {number}") for number in range(20)]
    users = machines.while_one_is_replaced(lambda turn: programs.session_user(tokens[turn % 20]))
    assert users == [f"user {turn % 20}" for turn in range(len(users))]
    assert programs.session_user("unknown") is None
    assert 1700 < programs.sessions.entry(tokens[0]).ttl <= 1800


def test_logging_out_ends_all_sessions_of_one_user(machines, programs, crowd):
    others = {user: programs.open_session(user) for user in ("1.", "1/a", "100")}

    def log_in_and_out(own):
        user = str(crowd.index(own))
        tokens = [own.open_session(user), programs.open_session(user)]
        lasts(0.2)
        own.log_out_everywhere(user)
        return tuple(map(programs.session_user, tokens))

    assert set(repeat_through_failure(machines, crowd, log_in_and_out)) == {(None, None)}
    assert list(map(programs.session_user, others.values())) == list(others)


def test_a_user_gets_as_many_requests_as_the_limit_says(machines, programs, crowd):
    waits = repeat_through_failure(machines, crowd, lambda own: lasts(0.1) or own.retry_after("ada"))
    assert waits.count(0) == 100 and programs.retry_after("bob") == 0
    assert all(3400 < own.retry_after("ada") <= 3601 for own in crowd)


def test_a_lock_has_one_holder_and_serves_all_clients(machines, crowd):
    tokens = []

    def work(token):
        tokens.append(token)
        lasts(0.005)
        assert tokens[-1] == token, "nobody else got the lock"

    holders = repeat_through_failure(machines, crowd, lambda own: own.run_exclusively("door", work) or own)
    assert tokens == sorted(set(tokens))
    assert min(map(holders.count, crowd)) >= 2


def test_there_is_one_leader_and_everybody_knows_its_name(machines, programs, crowd):
    terms = []

    def campaign(own):
        name = str(crowd.index(own))
        own.campaign(name, lambda token, lost: terms.append((token, programs.leader() == name, lost.wait(0.005))))

    repeat_through_failure(machines, crowd, campaign)
    assert terms == sorted({(token, True, False) for token, _, _ in terms}) and programs.leader() is None


@pytest.mark.extended
def test_a_deposed_leader_steps_down(programs):
    campaign = background(programs.campaign, "ada", lambda token, lost: lost.wait(60))
    until(lambda: programs.leader() == "ada", "ada leads")
    programs.kv.map("locks").delete("leader")
    assert campaign.exception(20) is None


@pytest.mark.extended
def test_the_registry_keeps_live_instances_and_drops_dead_ones(machines, programs, crowd):
    stop, live = threading.Event(), {f"web-{number}:80" for number in range(CLIENTS)}
    threads = [background(own.register, "web", name, stop) for own, name in zip(crowd, live)]

    def others():
        assert (listed := set(programs.instances("web"))) >= live
        return listed - live

    try:
        until(lambda: set(programs.instances("web")) == live, "all are registered")
        programs.services.set("web/dead:80", "dead:80")
        until(others, "one more is registered")
        machines.while_one_is_replaced(lambda turn: lasts(0.1) or others())
        until(lambda: not others(), "the dead instance expires", 40, every=0.2)
    finally:
        stop.set()
    for thread in threads:
        thread.result(20)
    until(lambda: not programs.instances("web"), "all have left", 5)


def test_each_job_of_a_backlog_is_done_once_and_oldest_first(machines, programs, crowd):
    for number in range(1000):
        programs.add_job(number)

    def work(own):
        job, value = own.take_job("worker")
        lasts(0.05)
        own.add_job(value)
        own.finish_job(job)
        return job.position, job.attempt

    done = repeat_through_failure(machines, crowd, work)
    assert sorted(done) == [(index + 1, 1) for index in range(len(done))]
    status = programs.jobs.status()
    assert (status.backlog, status.taken, status.dead) == (1000, 0, 0)


def test_each_order_is_served_once(machines, programs):
    machines.kv.map("stock").set("tea", 1_000_000)
    for _ in range(2):
        background(programs.sell)
    replies = machines.while_one_is_replaced(lambda turn: programs.buy("tea", 2))
    assert replies == [f"{999_998 - 2 * turn} left" for turn in range(len(replies))]
    with pytest.raises(kvd.RefusedError, match="sold out"):
        programs.buy("tea", 1_000_000)


def test_flags_are_the_same_everywhere(machines, programs):
    def switch(turn):
        machines.kv.map("flags").set(f"flag-{turn % 10}", str(turn))
        if turn % 7 == 0:
            machines.kv.map("flags").delete(f"flag-{turn % 10}")

    turns = range(len(machines.while_one_is_replaced(switch)))
    wanted = {f"flag-{turn % 10}": str(turn) for turn in turns}
    for turn in turns:
        if turn % 7 == 0 and wanted[f"flag-{turn % 10}"] == str(turn):
            del wanted[f"flag-{turn % 10}"]
    until(lambda: programs.flags == wanted, "all flags are known", 20)
    assert not programs.is_enabled("unknown")


def test_a_cart_keeps_what_two_put_into_it(machines, programs):
    with ThreadPoolExecutor(2) as pool:
        other = pool.submit(lambda: [programs.change_cart("7", "tea", 1) for _ in range(50)])
        mine = machines.while_one_is_replaced(lambda turn: programs.change_cart("7", "tea", 1))
        assert all(mine + other.result(60))
    assert programs.change_cart("7", "milk/1", 2) and not programs.change_cart("7", "milk/1", -3)
    assert programs.read_cart("7") == {"tea": len(mine) + 50, "milk/1": 2}


def test_the_best_players_are_those_with_most_points(machines, programs):
    points = dict.fromkeys((f"player-{number}" for number in range(30)), 0)

    def play(turn):
        player = f"player-{turn % 30}"
        points[player] += turn % 9 + 1
        programs.add_points(player, turn % 9 + 1)

    machines.while_one_is_replaced(play, at_least=len(points))
    best = programs.best_players()
    assert [number for _, number in best] == sorted(points.values(), reverse=True)[:10]
    assert all(points[player] == number for player, number in best)
