"""The checks of new Python and JavaScript find planted mistakes, and pass correct code."""

import subprocess

import pytest

from node import ROOT


@pytest.mark.parametrize("check, name, text, finding", [
    ("types", "a.py", "def double(number: int) -> int:\n    return 2 * number\n", None),
    ("types", "a.py", "def double(number):\n    return 2 * number\n", "no-untyped-def"),
    ("types", "script", "#!/usr/bin/env python3\ncount: int = 'one'\n", "assignment"),
    ("javascript", "a.js", "export const title = async () => document.title;\n", None),
    ("javascript", "a.js", "export const title = () => documnet.title;\n", "no-undef"),
])
def test_new_source_is_checked(tmp_path, check, name, text, finding):
    (tmp_path / name).write_text(text)
    done = subprocess.run([ROOT / ".ci/lint", check, tmp_path / name], capture_output=True, text=True)
    assert done.returncode == (1 if finding else 0) and (finding or "") in done.stdout, done
