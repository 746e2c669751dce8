"""The programs of docs/recipes.md do what the page says while nodes are killed."""

import csv
import re
import threading
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

import leftovers
from node import ROOT, Node, lasts, own_cluster, until

PAGE = ROOT / "docs/recipes.md"
PROGRAMS = re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(), re.DOTALL | re.MULTILINE)


class Machines:
    """Three nodes of one cluster, and the page's programs as a module that knows them."""

    def __init__(self):
        self.cluster = own_cluster()
        self.is_stopped = False
        with ThreadPoolExecutor(3) as pool:
            self.nodes = list(pool.map(lambda _: self.start(), range(3)))
        self.programs = types.ModuleType("recipes")
        exec(compile("".join(PROGRAMS), str(PAGE), "exec"), self.programs.__dict__)
        self.programs.nodes[:] = [self.address(node) for node in self.nodes]

    def start(self):
        node = Node("--cluster", self.cluster, "--expect", "3", memory="64MiB", limits={"evictAfter": 1000})
        leftovers.share(node.process)
        return node

    def address(self, node):
        return "%s:%d" % node.address

    def replace_one(self):
        """Kills the node that clients ask first, and starts another, which is ready when one more could be lost."""
        asked = self.programs.nodes[0]
        node = next(node for node in self.nodes if self.address(node) == asked)
        node.process.kill()
        node.process.wait(20)
        self.nodes.remove(node)
        self.nodes.append(self.start())
        self.programs.nodes.append(self.address(self.nodes[-1]))
        self.programs.nodes.remove(asked)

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

    def run_beside(self, program):
        """Runs one of those that go on for ever, until the nodes are stopped."""
        def run():
            try:
                program()
            except Exception:
                if not self.is_stopped:
                    raise

        threading.Thread(target=run, daemon=True).start()

    def stop(self):
        self.is_stopped = True
        # The nodes of other tests may get these ports.
        self.programs.nodes.clear()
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
    """At most 25 lines, with those of the shared function that it needs."""
    shared, *programs = ([line for line in text.splitlines() if line] for text in PROGRAMS)
    needed = [len(shared) if any("kvd(" in line for line in lines) else 2 for lines in programs]
    assert len(programs) == 9 and max(map(sum, zip(needed, map(len, programs)))) <= 25


def test_sessions_live_while_they_are_used(machines, programs):
    tokens = [programs.open_session(f"user {number}") for number in range(20)]
    users = machines.while_one_is_replaced(lambda turn: programs.session_user(tokens[turn % 20]))
    assert users == [b"user %d" % (turn % 20) for turn in range(len(users))]
    assert programs.session_user("unknown") is None
    remaining = programs.kvd("HEAD", f"/v1/maps/sessions/{tokens[0]}")[1]["Kvd-TTL"]
    assert 1_700_000 < int(remaining.removesuffix("ms")) <= 1_800_000


def test_a_user_gets_as_many_requests_as_the_limit_says(machines, programs):
    answers = machines.while_one_is_replaced(lambda turn: programs.is_allowed("ada"))
    answers += [programs.is_allowed("ada") for _ in range(101)]
    assert answers == [True] * 100 + [False] * (len(answers) - 100)
    assert programs.is_allowed("bob")


def test_a_lock_has_one_holder_and_its_tokens_grow(machines, programs):
    tokens = []

    def take_and_give(turn):
        with ThreadPoolExecutor(3) as pool:
            tags = [tag for tag in pool.map(lambda name: programs.lock("door", f"{name}"), range(3)) if tag]
        assert len(tags) == 1, "three ask, one gets it"
        tokens.append(programs.fencing_token(tags[0]))
        programs.unlock("door", tags[0])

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
    programs.kvd("PUT", "/v1/maps/stock/tea", "1000000")
    for _ in range(2):
        machines.run_beside(programs.sell)
    order = "/v1/maps/stock/tea?send=order"
    replies = machines.while_one_is_replaced(lambda turn: programs.kvd("POST", order, "2"))
    assert [text for _, _, text in replies] == [b"%d left" % (999_998 - 2 * turn) for turn in range(len(replies))]
    status, _, problem = programs.kvd("POST", order, "1000000")
    assert status == 409 and b"sold out" in problem


def test_flags_are_the_same_everywhere(machines, programs):
    machines.run_beside(programs.follow_flags)

    def switch(turn):
        programs.kvd("PUT", f"/v1/maps/flags/flag-{turn % 10}", str(turn))
        if turn % 7 == 0:
            programs.kvd("DELETE", f"/v1/maps/flags/flag-{turn % 10}")

    turns = range(len(machines.while_one_is_replaced(switch)))
    wanted = {f"flag-{turn % 10}": str(turn) for turn in turns}
    for turn in turns:
        if turn % 7 == 0 and wanted[f"flag-{turn % 10}"] == str(turn):
            del wanted[f"flag-{turn % 10}"]
    until(lambda: {key: value for key, (_, value) in programs.flags.items()} == wanted, "all flags are known", 20)


def test_a_cart_keeps_what_two_put_into_it(machines, programs):
    with ThreadPoolExecutor(2) as pool:
        other = pool.submit(lambda: [programs.change_cart(7, "tea", 1) for _ in range(50)])
        mine = machines.while_one_is_replaced(lambda turn: programs.change_cart(7, "tea", 1))
        assert all(mine + other.result(60))
    assert programs.change_cart(7, "milk", 2) and not programs.change_cart(7, "milk", -3)
    assert programs.read_cart(7) == {"tea": len(mine) + 50, "milk": 2}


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


def test_all_rows_are_imported(machines, programs, tmp_path):
    rows = [{"id": f"row-{number}", "text": f"“{number}”, as typed"} for number in range(2500)]
    path = tmp_path / "rows.csv"
    # As a spreadsheet saves it.
    with open(path, "w", newline="", encoding="utf-8-sig") as file:
        writer = csv.DictWriter(file, ["id", "text"])
        writer.writeheader()
        writer.writerows(rows)
    machines.while_one_is_replaced(lambda turn: programs.load(path))
    for row in rows[::250]:
        assert programs.json.loads(programs.kvd("GET", f"/v1/maps/rows/{row['id']}?read=committed")[2]) == row
