"""Checks that no request pays for unrelated state.

Counts the instructions of each kind of request (row) beside N and 10 N unrelated items of each kind (column).
Exits with 1 if a cost grows by more than half, and with 2 if a column could not be measured.
"""

import argparse
import math
import resource
import sys
import tempfile
import time
import traceback
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness import callgrind, machine
from instructions import readable

from .columns import COLUMNS, Column
from .node import Node, started
from .rows import ROWS, Action, prepare

MAXIMUM_GROWTH = 1.5
IDLE = "idle-second"
SETTLE_SECONDS, IDLE_SECONDS = 1, 2
QUIET_SECONDS, LONGEST_WARM_UP = 0.04, 10
MAXIMUM_SAMPLES, REQUESTS = 4, 40
# A sample of expensive requests ends early, after this much of the node's CPU time and this many instructions.
SAMPLE_SECONDS, SAMPLE_INSTRUCTIONS = 0.1, 2_000_000


class Profile(dict[str, float]):
    """Instructions by function, and the elapsed seconds, per request or idle second."""

    def __init__(self, functions: dict[str, float], seconds: float) -> None:
        super().__init__(functions)
        self.seconds = seconds


def total(profile: Profile) -> float:
    return sum(profile.values())


@dataclass
class Cell:
    small: Profile
    large: Profile
    # Whether a violation in the idle row can explain this cell's growth.
    is_inconclusive: bool = False

    @property
    def growth(self) -> float:
        return total(self.large) / total(self.small)

    @property
    def is_violation(self) -> bool:
        return self.growth > MAXIMUM_GROWTH and not self.is_inconclusive

    @property
    def mark(self) -> str:
        return "!" if self.is_violation else "?" if self.is_inconclusive else " "


def sample(node: Node, action: Action, seconds: float = SAMPLE_SECONDS) -> Profile:
    start = time.monotonic()
    count, end = 0, machine.cpu_seconds(node.server.pid) + seconds
    while count == 0 or count < REQUESTS and machine.cpu_seconds(node.server.pid) < end:
        action()
        count += 1
    functions = node.dump()
    if count < REQUESTS and sum(functions.values()) < SAMPLE_INSTRUCTIONS:
        return sample(node, action, math.inf)  # Valgrind spent the time translating code.
    return Profile({name: spent / count for name, spent in functions.items()}, (time.monotonic() - start) / count)


def measure_idle(node: Node) -> Profile:
    time.sleep(SETTLE_SECONDS)
    node.control("zero")
    start = time.monotonic()
    time.sleep(IDLE_SECONDS)
    functions = node.dump()
    seconds = time.monotonic() - start
    return Profile({name: spent / seconds for name, spent in functions.items()}, 1)


def wait_until_quiet(node: Node) -> None:
    """Waits for one-time work, such as the last step of starting a watch, which the map's next change brings forward.

    Work that never ends shows in the idle row, and work that each request causes shows in the samples.
    """
    deadline = time.monotonic() + LONGEST_WARM_UP
    while time.monotonic() < deadline:
        before = machine.run_seconds(node.server.pid)
        time.sleep(QUIET_SECONDS)
        if machine.run_seconds(node.server.pid) - before < QUIET_SECONDS / 4:
            return


def measure(node: Node, row: str) -> Profile:
    if row == IDLE:
        return measure_idle(node)
    with ROWS[row](node, 1 + 2 * MAXIMUM_SAMPLES * REQUESTS) as action:
        action()
        wait_until_quiet(node)
        node.control("zero")
        samples = [sample(node, action) for _ in range(2)]
        while len(samples) < MAXIMUM_SAMPLES and not math.isclose(total(samples[-1]), total(samples[-2]), rel_tol=0.3):
            samples.append(sample(node, action))
    # Each function's minimum excludes timers that fired during only some samples. The idle row counts timers.
    return Profile({name: min(profile.get(name, 0) for profile in samples) for name in samples[0]},
                   min(profile.seconds for profile in samples))


def grow(node: Node, column: Column, numbers: range) -> None:
    node.control("instrumentation", "off")
    column.grow(node, numbers)
    time.sleep(SETTLE_SECONDS)
    node.control("instrumentation", "on")
    node.check_bystanders()


def measure_column(binary: Path, column: Column, rows: list[str]) -> dict[str, Cell]:
    with started(binary, column.has_tokens) as node:
        prepare(node)
        grow(node, column, range(column.size))
        small = {row: measure(node, row) for row in rows}
        grow(node, column, range(column.size, 10 * column.size))
        cells = {row: Cell(small[row], measure(node, row)) for row in rows}
        # Background work can only add to a cost, so the lower of two measurements is more accurate.
        for row, cell in cells.items():
            if MAXIMUM_GROWTH < cell.growth < 2 * MAXIMUM_GROWTH:
                cell.large = min(cell.large, measure(node, row), key=total)
        node.check_bystanders()
    if IDLE in cells and cells[IDLE].is_violation:
        for row, cell in cells.items():
            if row != IDLE and cell.is_violation:
                background = total(cells[IDLE].large) * cell.large.seconds
                cell.is_inconclusive = total(cell.large) - background <= MAXIMUM_GROWTH * total(cell.small)
    return cells


def print_column(name: str, cells: dict[str, Cell], is_verbose: bool) -> None:
    """Prints the violations, each with the functions whose cost grew most."""
    print(f"{name}: {COLUMNS[name].size:,} -> {10 * COLUMNS[name].size:,}")
    growth = {row: sorted(((spent - cell.small.get(symbol, 0), symbol) for symbol, spent in cell.large.items()),
                          reverse=True)[:4] for row, cell in cells.items() if cell.is_violation}
    symbols = [symbol for functions in growth.values() for _, symbol in functions]
    names = dict(zip(symbols, callgrind.demangled(symbols))) if symbols else {}
    for row, cell in cells.items():
        if cell.is_violation or is_verbose:
            print(f"  {row:18}{total(cell.small):12,.0f} ->{total(cell.large):12,.0f} instructions {cell.growth:6.2f}")
        for added, symbol in growth.get(row, []):
            if added > total(cell.large) / 50:
                print(f"    {added:+12,.0f}  {names[symbol][:100]}")
    sys.stdout.flush()


def print_table(table: dict[str, dict[str, Cell]], rows: list[str]) -> None:
    print(f"\n{'growth':18}", *(f"{name:>6} " for name in table))
    for row in rows:
        print(f"{row:18}", *(f"{cells[row].growth:{max(6, len(name))}.2f}{cells[row].mark}"
                            for name, cells in table.items()))


def selection(known: Collection[str], text: str) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in known]:
        raise argparse.ArgumentTypeError(f"unknown name {unknown[0]!r}; choose from {', '.join(known)}")
    return names


def main() -> int:
    parser = argparse.ArgumentParser(prog="make costs", description=__doc__)
    parser.add_argument("--binary", type=Path, default=machine.BINARY, help="default: KVD_BINARY, or the release build")
    for option, known in ("--rows", [*ROWS, IDLE]), ("--columns", [*COLUMNS]):
        parser.add_argument(option, type=partial(selection, known), default=known, metavar="A,B", help=", ".join(known))
    parser.add_argument("--verbose", action="store_true", help="also print the instructions of cells that pass")
    options = parser.parse_args()
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist")
    # Valgrind does not let the node raise its own limit.
    descriptors = min(65_536, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    table: dict[str, dict[str, Cell]] = {}
    failed = []
    with tempfile.TemporaryDirectory() as folder:
        binary = readable(options.binary, folder)
        for name in options.columns:
            try:
                table[name] = measure_column(binary, COLUMNS[name], options.rows)
            except Exception:
                traceback.print_exc()
                failed.append(name)
            else:
                print_column(name, table[name], options.verbose)
    print_table(table, options.rows)
    violations = [cell.is_violation for cells in table.values() for cell in cells.values()]
    print(f"\n{sum(violations)} of {len(violations)} costs grow by a factor of more than {MAXIMUM_GROWTH}.")
    if any(cell.is_inconclusive for cells in table.values() for cell in cells.values()):
        print("Cells marked ? may only reflect the background work of their column.")
    if failed:
        print(f"Not measured: {', '.join(failed)}.")
    return 2 if failed else int(any(violations))


if __name__ == "__main__":
    sys.exit(main())
