"""What a run measured, and the tables that show it."""

from dataclasses import dataclass


def mebibytes(count):
    return f"{count / (1 << 20):,.0f} MiB"


def longest_turn(nodes):
    turns = [node.longest_turn for node in nodes if node.longest_turn is not None]
    return f"{max(turns) * 1000:.1f} ms" if turns else "n/a"


@dataclass
class PhaseFigures:
    name: str
    seconds: float
    node_cpu_seconds: float
    client_cpu_seconds: float
    # Peak resident bytes in this phase, by node label.
    peaks: dict
    # The gauge covers a node's whole life, so this is the longest turn so far of the nodes in this phase.
    longest_turn: str

    def row(self):
        peaks = ", ".join(f"{label} {peak >> 20:,}" for label, peak in self.peaks.items())
        times = (self.seconds, self.node_cpu_seconds, self.client_cpu_seconds)
        return [self.name, *(f"{seconds:.1f} s" for seconds in times), self.longest_turn, peaks]


def table(rows):
    widths = [max(map(len, column)) for column in zip(*rows)]
    return "\n".join("  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows)


def summary(phases, nodes, totals):
    return "\n\n".join([
        table([["phase", "time", "node CPU", "client CPU", "longest turn so far", "peak memory in the phase, MiB"],
               *(phase.row() for phase in phases)]),
        table([["node", "peak memory (VmHWM)", "longest turn"],
               *([node.label, mebibytes(node.peak), longest_turn([node])] for node in nodes)]),
        table([*([name, f"{count:,}"] for name, count in totals.items()),
               ["peak memory of a node", mebibytes(max((node.peak for node in nodes), default=0))],
               ["longest turn", longest_turn(nodes)]]),
    ])
