"""Lays the code of a release build out by a profile, with LLVM's BOLT. The result is what ships.

    python3 -m bench.layout BINARY OUTPUT

A statement runs through thousands of functions once each, so the processor mostly waits for code. BOLT puts the blocks
that run next to each other, and moves the others away. It rewrites the linked binary, so nothing is compiled twice.

    training under perf ──► the functions that run ──► a binary that counts their branches ──► training ──► output

Counting in all functions would take BOLT over 15 GiB, and samples alone do not tell which way a branch goes.

The output is smoke-tested before it gets its name. FLAREDB_BOLT_BIN names the folder of BOLT's programs.
"""

import argparse
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import time

from bench.layout import bolt, sampling, smoke, training


def lay_out(binary: pathlib.Path, output: pathlib.Path, folder: pathlib.Path) -> None:
    began = time.monotonic()

    def say(step: str) -> None:
        print(f"layout, {time.monotonic() - began:3.0f} s: {step}", file=sys.stderr, flush=True)

    # The programs that only drive the training must leave no profiles.
    os.environ["FLAREDB_WORKLOAD_BIN"] = str(binary)
    profiles = folder / "profiles"
    profiles.mkdir()

    say("sampling")
    sampling.record([sys.executable, "-B", "-m", training.__name__, binary, folder / "sampled"], folder / "samples")

    say("instrumenting")
    bolt.instrument(binary, sampling.sampled_functions(folder / "samples", binary), folder / "counting", profiles)

    say("counting")
    training.train(folder / "counting", binary, folder / "counted")

    say("optimising")
    bolt.optimise(binary, profiles, folder / "flaredb")

    say("testing")
    smoke.check(folder / "flaredb", folder / "smoke")
    shutil.move(folder / "flaredb", output)
    say(f"wrote {output}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path, help="a release build")
    parser.add_argument("output", type=pathlib.Path)
    options = parser.parse_args()

    # SIGTERM unwinds the stack as Ctrl-C does, so that servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    output = options.output.resolve()
    output.parent.mkdir(parents=True, exist_ok=True)
    # Beside the output, so that it appears whole or not at all.
    with tempfile.TemporaryDirectory(prefix="work-", dir=output.parent) as folder:
        lay_out(options.binary.resolve(), output, pathlib.Path(folder))


if __name__ == "__main__":
    main()
