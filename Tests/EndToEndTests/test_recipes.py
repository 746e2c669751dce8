"""The programs of docs/recipes.md do what the page says while nodes are killed."""

import os
import re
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


class Machines:
    """Three nodes of one cluster, and the page's programs as a module that knows them."""

    def __init__(self):
        self.cluster = own_cluster()
        with ThreadPoolExecutor(3) as pool:
            self.nodes = list(pool.map(lambda _: self.start(), range(3)))
        self.programs = types.ModuleType("recipes")
        with mock.patch.dict(os.environ, KVD_NODES=",".join(map(address, self.nodes))):
            exec(compile("".join(PROGRAMS), str(PAGE), "exec"), self.programs.__dict__)
        self.kv = self.programs.kv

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


def test_each_program_is_short():
    _, *programs = ([line for line in text.splitlines() if line] for text in PROGRAMS)
    assert len(programs) == 8 and max(map(len, programs)) <= 12


def test_sessions_live_while_they_are_used(machines, programs):
    tokens = [programs.open_session(f"user {number}") for number in range(20)]
    users = machines.while_one_is_replaced(lambda turn: programs.session_user(tokens[turn % 20]))
    assert users == [f"user {turn % 20}" for turn in range(len(users))]
    assert programs.session_user("unknown") is None
    assert 1700 < programs.sessions.entry(tokens[0]).ttl <= 1800


def test_a_user_gets_as_many_requests_as_the_limit_says(machines, programs):
    answers = machines.while_one_is_replaced(lambda turn: programs.is_allowed("ada"))
    answers += [programs.is_allowed("ada") for _ in range(101)]
    assert answers == [True] * 100 + [False] * (len(answers) - 100)
    assert programs.is_allowed("bob")


def test_a_lock_has_one_holder_and_its_tokens_grow(machines, programs):
    tokens = []

    def work(token):
        tokens.append(token)
        lasts(0.005)
        assert tokens[-1] == token, "nobody else got the lock"

    def take_and_give(turn):
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda _: programs.run_exclusively("door", work), range(3)))

    machines.while_one_is_replaced(take_and_give)
    assert tokens == sorted(set(tokens))


def test_each_job_is_done_once(machines, programs):
    jobs = {f"job {number}" for number in range(60)}
    for job in jobs:
        programs.add_job(job)
    done = []

    def work(worker):
        while taken := programs.take_job(f"worker {worker}"):
            name, job = taken
            done.append(job)
            programs.finish_job(name)

    with ThreadPoolExecutor(3) as pool:
        workers = [pool.submit(work, worker) for worker in range(3)]
        machines.while_one_is_replaced(lambda turn: lasts(0.01))
        for worker in workers:
            worker.result(60)
    assert sorted(done) == sorted(jobs)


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
