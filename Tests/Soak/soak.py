"""The soak test. README.md describes it, and .ci/soak starts it."""

import argparse
import random
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from fleet import Fleet
from namespaces import Network, refusal
from node import BINARY, ROOT
from phases import PHASES
from runner import FULL_SIZE, Run

TIME_LIMIT = 45 * 60
CHECKED_KEYS = 300_000
MOST_NODES = 5


def soak(binary, keys, atomic_keys, seed, deadline):
    print(f"=== {binary}: {keys:,} keys, seed {seed}", flush=True)
    parent = ROOT / ".build/soak"
    parent.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=parent))
    with Network(MOST_NODES + 1) as network:
        run = Run(Fleet(network, binary, folder), folder, keys, atomic_keys, seed, deadline)
        try:
            run.execute(PHASES)
        finally:
            run.fleet.close(folder)
            for file in folder.glob(f"*{run.snapshot.name}*"):
                file.unlink()
    print(f"\n{run.summary()}\n")
    for failure in run.failures:
        print(f"FAILED {failure}")
    if run.failures:
        print(f"Node logs are in {folder}. To repeat: .ci/soak --binary {binary} --keys {keys} "
              f"--atomic-keys {atomic_keys} --seed {seed}\n")
    else:
        shutil.rmtree(folder)
    return run


def main():
    parser = argparse.ArgumentParser(prog=".ci/soak", description="Runs a real cluster through a soak test.")
    parser.add_argument("--keys", type=int, default=FULL_SIZE, help="keys of the default map; all else scales with it")
    parser.add_argument("--atomic-keys", type=int, help="keys of the atomic map (default: a tenth of --keys)")
    parser.add_argument("--binary", type=Path, default=BINARY, help="the kvd to test")
    parser.add_argument("--checked-binary", type=Path, help=f"a kvd to test afterwards, with {CHECKED_KEYS:,} keys")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses values and victims")
    options = parser.parse_args()
    if not 10_000 <= options.keys <= 100_000_000 or (options.atomic_keys is not None and options.atomic_keys < 1):
        parser.error("--keys must be from 10,000 to 100,000,000, and --atomic-keys at least 1")
    variants = [(options.binary, options.keys, options.atomic_keys or options.keys // 10)]
    if options.checked_binary:
        keys = min(options.keys, CHECKED_KEYS)
        variants.append((options.checked_binary, keys, min(variants[0][2], keys // 10)))
    for binary, *_ in variants:
        if not binary.is_file():
            parser.error(f"{binary} does not exist")
    if reason := refusal():
        sys.exit(f"The soak test needs network namespaces: {reason}")
    # Unwinds, so that nodes and namespaces are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    deadline = time.monotonic() + TIME_LIMIT
    runs = [soak(binary.resolve(), *sizes, options.seed, deadline) for binary, *sizes in variants]
    failed = sum(len(run.failures) for run in runs)
    print(f"{sum(run.passed for run in runs)} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
