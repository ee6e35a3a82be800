"""The instructions that one node runs for a transaction of pgbench, compared with another build.

    ./dev bench instructions --baseline BINARY [--transactions 200] [--rounds 5] [--limit 1.02]

Both builds run under callgrind, in turns, with one client. They need the same profile, and both or neither must be
incremental. Background work only adds to a count, so the least of the rounds counts. What an idle node runs in that
time is subtracted, because a busy machine stretches it, and is compared by itself.
Fails if this build needs more than `--limit` times the instructions of the baseline, or a tenth more when idle.
"""

import argparse
import contextlib
import ctypes
import errno
import os
import pathlib
import platform
import re
import shlex
import struct
import subprocess
import tempfile
import time

from tests.harness import pgbench
from tests.harness.arguments import positive
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB

# Each built-in script of pgbench with its protocol, and its share of `--transactions`.
WORKLOADS = (("select-only", "prepared", 4), ("select-only", "simple", 4), ("tpcb-like", "prepared", 1))
# Longer than the intervals of a node's heartbeats and ticks.
IDLE_SECONDS = 5
# An idle node's count depends on how many of its timers fall into a sample.
IDLE_LIMIT = 1.1


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench instructions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--baseline", required=True, help="the binary of another build of FlareDB")
    parser.add_argument("--transactions", type=positive, default=200)
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--limit", type=float, default=1.02)
    return parser.parse_args()


def use_proc_auxv():
    """Makes this process's children read their auxiliary vector from /proc, where valgrind supplies its own.

    A seccomp filter answers `PR_GET_AUXV` as a kernel before Linux 6.4 does. See seccomp(2) and prctl(2).
    """
    prctl_number = {"x86_64": 157, "aarch64": 167}[platform.machine()]
    get_auxv, set_no_new_privs, set_seccomp, mode_filter = 0x41555856, 38, 22, 2
    load, jump_if_equal, answer = 0x20, 0x15, 0x06
    steps = (
        (load, 0, 0, 0),  # the number of the system call
        (jump_if_equal, 0, 3, prctl_number),
        (load, 0, 0, 16),  # its first argument
        (jump_if_equal, 0, 1, get_auxv),
        (answer, 0, 0, 0x50000 | errno.EINVAL),  # SECCOMP_RET_ERRNO
        (answer, 0, 0, 0x7FFF0000),  # SECCOMP_RET_ALLOW
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))

    prctl = ctypes.CDLL(None, use_errno=True).prctl
    if prctl(set_no_new_privs, 1, 0, 0, 0) or prctl(set_seccomp, mode_filter, program, 0, 0):
        raise SystemExit(f"the seccomp filter was refused: {os.strerror(ctypes.get_errno())}")


def under_callgrind(binary, folder):
    """Returns a script that stands for `binary`, and runs a node under callgrind."""
    program = shlex.quote(str(pathlib.Path(binary).resolve()))
    valgrind = f"valgrind --tool=callgrind --fair-sched=yes --instr-atstart=no --callgrind-out-file={folder}/counts"

    script = folder / "flaredb"
    script.write_text(f'#!/bin/sh\n[ "$1" != start ] || exec {valgrind} {program} "$@"\nexec {program} "$@"\n')
    script.chmod(0o755)
    return script


@contextlib.contextmanager
def counted_node(binary):
    """Starts a node with pgbench's tables, whose instructions are counted from then on."""
    with tempfile.TemporaryDirectory(prefix="flaredb-instructions-") as name:
        folder = pathlib.Path(name)
        with FlareDB(folder / "cluster", pinned=False, binary=under_callgrind(binary, folder), count=1) as node:
            pgbench.initialise(node, 1)
            control(node, "--instr=on")
            yield node


def control(node, flag):
    subprocess.run(["callgrind_control", flag, str(node.processes[0].pid)], check=True, capture_output=True)


def count(node, work):
    """Returns the instructions that the node runs during `work`, and the seconds that it takes."""
    control(node, "--zero")
    started = time.monotonic()
    work()
    control(node, "--dump")
    seconds = time.monotonic() - started

    [dump] = node.folder.parent.glob("counts.*")
    total = re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)
    dump.unlink()
    return int(total.group(1)), seconds


def idle_rate(node):
    """Returns the instructions of a second without clients."""
    samples = (count(node, lambda: time.sleep(IDLE_SECONDS)) for _ in range(3))
    return min(instructions / seconds for instructions, seconds in samples)


def measure(node, script, protocol, transactions):
    """Returns the instructions and the seconds of a transaction."""
    instructions, seconds = count(node, lambda: pgbench.repeat(node, script, protocol, transactions))
    return instructions / transactions, seconds / transactions


def least_without_idle(rounds, idle):
    instructions, seconds = min(rounds)
    return instructions - idle * seconds


def main():
    options = arguments()
    use_proc_auxv()
    checks = Checks()
    with counted_node(options.baseline) as baseline, counted_node(os.environ["FLAREDB_BIN"]) as node:
        old_idle = idle_rate(baseline)
        new_idle = idle_rate(node)
        detail = f"{new_idle:,.0f} instructions a second, {new_idle / old_idle:.3f} times the baseline's"
        checks.holds("idle", new_idle <= IDLE_LIMIT * old_idle, f"{detail}, at most {IDLE_LIMIT}")

        for script, protocol, share in WORKLOADS:
            workload = (script, protocol, share * options.transactions)
            rounds = [(measure(baseline, *workload), measure(node, *workload)) for _ in range(options.rounds)]
            old_rounds, new_rounds = zip(*rounds, strict=True)
            old = least_without_idle(old_rounds, old_idle)
            new = least_without_idle(new_rounds, new_idle)

            detail = f"{new:,.0f} instructions, {new / old:.3f} times the baseline's, at most {options.limit}"
            checks.holds(f"{script}, {protocol}", new <= options.limit * old, detail)
            checks.say("rounds, with idle work: " + ", ".join(f"{b[0] / a[0]:.3f}" for a, b in rounds))
    checks.end()


if __name__ == "__main__":
    main()
