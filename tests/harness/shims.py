"""Builds and controls the preloaded libraries in tests/shim, which give a process a faulty disk and a wrong clock.

In each function `folder` holds the libraries and their control files, and `name` identifies the machine.
"""

import pathlib
import subprocess

SOURCES = pathlib.Path(__file__).parents[1] / "shim"


def compile_library(folder: pathlib.Path, shim: str) -> pathlib.Path:
    library = folder / f"{shim}.so"
    if not library.exists():
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, SOURCES / f"{shim}.c", "-ldl"], check=True)
    return library


def environment(folder: pathlib.Path, name: str) -> dict[str, str]:
    """Returns the environment variables that make a process preload both libraries."""
    return {
        "LD_PRELOAD": ":".join(str(compile_library(folder, shim)) for shim in ("disk", "clock")),
        "FLAREDB_DISK_FAULT": str(folder / f"{name}.fault"),
        "FLAREDB_CLOCK_SHIFT": str(folder / f"{name}.clock"),
    }


def write_control_file(path: pathlib.Path, text: str) -> None:
    """Replaces the file by a rename, so that the process never reads it half written."""
    next_path = path.with_name(f"{path.name}.next")
    next_path.write_text(text)
    next_path.rename(path)


def set_disk_fault(folder: pathlib.Path, name: str, fault: str) -> None:
    """Sets one of the faults that tests/shim/disk.c defines. An empty string clears it."""
    write_control_file(folder / f"{name}.fault", fault)


def shift_clock(folder: pathlib.Path, name: str, seconds: float) -> None:
    """Puts the wall clock ahead of the true time, or behind it if `seconds` is negative."""
    write_control_file(folder / f"{name}.clock", str(round(seconds * 1000)))
