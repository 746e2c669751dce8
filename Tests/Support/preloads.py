"""C libraries of this folder that a node preloads to imitate a faulty machine."""

import shutil
import subprocess
from pathlib import Path


def compile_library(name, folder):
    """Compiles `NAME.c` into the folder, and returns the value for LD_PRELOAD."""
    library = folder / f"{name}.so"
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run([shutil.which("cc") or "clang", "-shared", "-fPIC", "-o", library, source], check=True)
    return str(library)
