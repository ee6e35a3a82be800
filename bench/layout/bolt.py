"""Runs BOLT's programs."""

import os
import pathlib
import re
import subprocess

# Only Rust's and C++'s mangled names and the allocator are rewritten. Other C is mostly cryptography and compression,
# whose authors have chosen its branches.
REWRITTEN = re.compile(r"_R|_Z|_rjem_|je_")
# BOLT takes a function with such a name for a part of another one, and stops.
FRAGMENT = re.compile(r".warm|.cold")


def run(program: str, *arguments: object) -> None:
    command = [os.path.join(os.environ["FLAREDB_BOLT_BIN"], program), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed with {done.returncode}:\n{(done.stdout + done.stderr)[-3000:]}")


def counted_functions(binary: pathlib.Path, functions: set[str]) -> list[str]:
    """Returns the names by which BOLT knows those of `functions` that it may rewrite."""
    symbols = subprocess.run(["nm", "--defined-only", binary], capture_output=True, text=True, check=True).stdout

    names = []
    for line in symbols.splitlines():
        _, kind, name = line.split(" ", 2)
        if name in functions and REWRITTEN.match(name) and not FRAGMENT.search(name):
            # BOLT numbers the local symbols of one name.
            names.append(f"{name}/1" if kind == "t" else name)
    return names


def instrument(binary: pathlib.Path, functions: set[str], output: pathlib.Path, profiles: pathlib.Path) -> None:
    """Writes a binary that counts the branches of `functions`. Each process leaves a file in `profiles` at its exit."""
    names = output.with_suffix(".functions")
    names.write_text("\n".join(counted_functions(binary, functions)))

    flags = [f"-funcs-file-no-regex={names}", f"-instrumentation-file={profiles}/process"]
    run("llvm-bolt", binary, "-o", output, "-instrument", "-instrumentation-file-append-pid", *flags)


def optimise(binary: pathlib.Path, profiles: pathlib.Path, output: pathlib.Path) -> None:
    """Writes `binary` with the functions that have run laid out anew. All others stay as they are."""
    merged = profiles.with_suffix(".fdata")
    run("merge-fdata", "-o", merged, *profiles.iterdir())

    flags = ["-lite=1", "-reorder-blocks=ext-tsp", "-reorder-functions=cdsort"]
    flags += ["-split-functions", "-split-all-cold", "-split-eh"]
    run("llvm-bolt", binary, "-o", output, f"-data={merged}", *flags)
