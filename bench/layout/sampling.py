"""Finds out with perf which functions of a binary run. A timer takes the samples, so no hardware counter is needed."""

import pathlib
import re
import subprocess
from collections.abc import Sequence

# A sample after each 100 µs of CPU time in user space.
EVENT = ["--event", "cpu-clock:u", "--count", "100000"]
# A cluster runs several times as many. BOLT takes an empty list for all functions, and runs out of memory.
LEAST_FUNCTIONS = 1000


def record(command: Sequence[object], samples: pathlib.Path) -> None:
    """Runs a command, and samples it with all processes that it starts."""
    perf = ["perf", "record", "--quiet", "--no-buildid", *EVENT, "--output", str(samples), "--"]
    subprocess.run([*perf, *map(str, command)], check=True)


def sampled_functions(samples: pathlib.Path, binary: pathlib.Path) -> set[str]:
    """Returns the mangled names of the functions of `binary` that have a sample."""
    command = ["perf", "report", "--input", str(samples), "--dsos", binary.name, "--no-demangle", "--stdio", "--quiet"]
    report = subprocess.run([*command, "--sort", "symbol"], capture_output=True, text=True, check=True).stdout

    functions = set(re.findall(r"\[\.\] (\S+)", report))
    if len(functions) < LEAST_FUNCTIONS:
        raise SystemExit(f"perf has seen only {len(functions)} functions of {binary}, so its samples are of no use")
    return functions
