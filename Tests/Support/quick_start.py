"""The examples of the Python and Node.js pages, which say what they print."""

import re
import subprocess

from node import ROOT


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


def assert_prints(program, command, file, node, **options):
    """Writes a program to the file, with the ports of the node, and runs it."""
    file.write_text(program.replace("localhost:3000", f"localhost:{node.address[1]}")
                    .replace("localhost:3100", f"localhost:{node.peer_address[1]}"))
    done = subprocess.run([command, file], cwd=file.parent, capture_output=True, text=True, timeout=60, **options)
    expected = re.findall(r"(?:#|//) prints: (.*)", program)
    assert expected and (done.returncode, done.stdout.splitlines(), done.stderr) == (0, expected, ""), done
