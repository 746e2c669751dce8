"""The hash, built against the xxHash of this machine, a newer one, as other distributions have it, and none."""

import ctypes
import random
import subprocess
import tarfile

import pytest
import xxhash

from node import ROOT

SOURCES = ROOT / "Sources/CXXHash"
# The source package of Python's xxhash brings the header; this version that of xxHash 0.8.3. See .ci/install.
NEWER = ROOT / ".build/xxhash"


@pytest.fixture(scope="module", params=["this machine's", "0.8.3", "none"])
def include(request, tmp_path_factory):
    """The option that says where xxhash.h is, or that there is none."""
    if request.param == "none":
        return "-DKVD_OWN_XXH3"
    if request.param == "this machine's":
        return "-I/usr/include"
    archive, = NEWER.glob("xxhash-*.tar.gz")
    folder = tmp_path_factory.mktemp("xxhash")
    with tarfile.open(archive) as files:
        member = next(name for name in files.getnames() if name.endswith("/xxhash.h"))
        (folder / "xxhash.h").write_bytes(files.extractfile(member).read())
    text = (folder / "xxhash.h").read_text()
    assert "XXH_VERSION_RELEASE  3" in text
    return f"-I{folder}"


def test_it_builds_and_is_the_same_hash(include, tmp_path):
    library = tmp_path / "hash.so"
    warnings = ["-Wall", "-Wextra", "-Werror"]
    subprocess.run(["clang", "-O1", "-shared", "-fPIC", *warnings, include, "-o", library,
                    *SOURCES.glob("*.c")], check=True)
    hashes = ctypes.CDLL(library)
    for name, arguments in [
            ("kvd_xxh3", [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]),
            ("kvd_xxh3_pair", [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t]),
            ("kvd_xxh3_stream_create", [ctypes.c_uint64]),
            ("kvd_xxh3_stream_update", [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_size_t]),
            ("kvd_xxh3_stream_finish", [ctypes.c_void_p])]:
        getattr(hashes, name).argtypes = arguments
        getattr(hashes, name).restype = ctypes.c_uint64
    hashes.kvd_xxh3_stream_create.restype = ctypes.c_void_p
    data = random.Random(1).randbytes(3_000)
    for count in [*range(0, 300), 511, 512, 513, 1024, 1025, 2999]:
        part = data[:count]
        for seed in (0, 1, 0x9E3779B185EBCA87):
            wanted = xxhash.xxh3_64_intdigest(part, seed=seed)
            assert hashes.kvd_xxh3(part, count, seed) == wanted, (count, seed)
            stream = hashes.kvd_xxh3_stream_create(seed)
            for piece in (part[:count // 3], part[count // 3:]):
                hashes.kvd_xxh3_stream_update(stream, piece, len(piece))
            assert hashes.kvd_xxh3_stream_finish(stream) == wanted, (count, seed)
        for head in (16, 17, 32, 33, 64, 65, 96, 97, 128, 129):
            wanted = xxhash.xxh3_64_intdigest(data[:head], seed=xxhash.xxh3_64_intdigest(part))
            assert hashes.kvd_xxh3_pair(data, head, part, count) == wanted, (head, count)


def test_swift_takes_its_header(include, tmp_path):
    """What Swift imports must not depend on what xxhash.h includes."""
    source = tmp_path / "a.swift"
    source.write_text("import CXXHash\nprint(kvd_xxh3_key(\"0123456789\", 10, 0) == kvd_xxh3(\"0123456789\", 10, 0))\n")
    (tmp_path / "module.modulemap").write_text(f'module CXXHash {{ umbrella "{SOURCES}/include" export * }}\n')
    subprocess.run(["swiftc", "-typecheck", "-I", tmp_path, "-Xcc", include, source], check=True)
