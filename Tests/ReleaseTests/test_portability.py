"""Releases are made and run on other machines than the one that built the binary."""

import os
import re
import shutil
import subprocess

from node import BINARY, ROOT


def test_the_binary_needs_no_newer_libraries_than_rhel_9_has():
    symbols = subprocess.check_output(["readelf", "--dyn-syms", "--wide", BINARY], text=True)
    for library, newest in ("GLIBC_2", 34), ("GLIBCXX_3.4", 29):
        assert [name for name, minor in re.findall(rf"(\S+)@{library}\.(\d+)", symbols) if int(minor) > newest] == []


def test_a_checkout_that_was_never_built_has_all_licences(tmp_path):
    (tmp_path / "docker").mkdir()
    for name in "docker/licences", "LICENSE", "Package.swift":
        shutil.copy(ROOT / name, tmp_path / name)
    subprocess.run([tmp_path / "docker/licences", tmp_path / "out"], check=True)
    packages = "swift-argument-parser", "swift-log", "swift-numerics", "hdrhistogram-swift"
    assert {f"{name}-LICENSE" for name in packages} | {"swift-log-NOTICE"} <= set(os.listdir(tmp_path / "out"))
