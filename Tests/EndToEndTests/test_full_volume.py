"""A journal whose data has outgrown its volume."""

import shutil
import subprocess
from contextlib import suppress

import pytest

from data_directories import get, kill, metric, put, values, write
from node import until


@pytest.fixture
def small_site(site):
    """Machine 0 has a volume of 40 MiB."""
    volume = site.folder / "0"
    volume.mkdir()
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", volume], capture_output=True)
    if mounted.returncode:
        pytest.skip(f"cannot mount a small volume: {mounted.stderr.decode()}")
    yield site
    subprocess.run(["umount", "--lazy", volume], check=True)


def occupy(volume, free):
    """Takes all but `free` bytes. It writes in small steps, since the journal may still be growing."""
    with (volume / "other").open("wb", buffering=0) as file:
        while (excess := shutil.disk_usage(volume).free - free) > 0:
            with suppress(OSError):
                file.write(bytes(min(excess, 1 << 16)))


@pytest.mark.extended
@pytest.mark.parametrize("event", ["none", "restart", "another file"])
def test_the_journal_resumes_once_the_data_is_smaller(small_site, event):
    node, = small_site.start(0)
    put(node, "/first?sync=true", b"v")
    write(node, "v" * 2000, 25_000)
    until(lambda: metric(node, "kvd_journal_failed"), "the volume is full")
    assert b"No space left" in node.call("GET", "/readyz?verbose").body
    if event == "another file":
        occupy(small_site.folder / "0", free=1_800_000)
    elif event == "restart":
        kill([node])
        node, = small_site.start(0)
    # Half of the volume, and far more than its reserve.
    write(node, "w" * 750, 25_000)
    put(node, "/last", b"v")
    until(lambda: node.call("PUT", "/last?sync=true", b"synced").status < 300, "synced writes work", 30)
    until(lambda: metric(node, "kvd_journal_lag_seconds") == 0, "the journal has caught up", 30)
    node.stop()
    for snapshot in small_site.files(0):
        snapshot.unlink()
    node, = small_site.start(0)
    assert (get(node, "/first"), get(node, "/last"), values(node, 25_000)) == (b"v", b"synced", {"w" * 750})
