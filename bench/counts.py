"""Counts this build's instructions and round trips, and compares them with the history in history.csv.

    ./dev bench counts [--append | --accept] [--commit REVISION]

Instructions are counted as by `./dev bench instructions`, on the light build. Round trips are the sums of the files in
tests/sim/tests/it/round_trips, which the tests hold exactly. Fails if a count has grown since its last line:
instructions by more than 3 %, round trips at all. Instructions are compared only between builds of the same kind.
"""

import argparse
import csv
import dataclasses
import os
import pathlib
import platform
import re
import subprocess
from collections.abc import Iterator

from bench import instructions
from tests.harness.arguments import positive
from tests.harness.checks import Checks

HISTORY = pathlib.Path(__file__).with_name("history.csv")
ROUND_TRIPS = "tests/sim/tests/it/round_trips"
# Wider than the limit of `instructions`, because the two counts come from different runs.
INSTRUCTION_LIMIT = 1.03
# Idle work is only estimated. Above this share, its error could hide a slowdown.
MAX_IDLE_SHARE = 0.1
# The simulator's virtual time is the same for all builds.
ANY_BUILD = "any"


@dataclasses.dataclass(frozen=True)
class Count:
    """A line of the history."""

    date: str
    commit: str
    build: str
    name: str
    value: float


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev bench counts", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--append", action="store_true", help="adds the counts to the history, unless one has grown")
    parser.add_argument("--accept", action="store_true", help="adds them even then")
    parser.add_argument("--commit", default="HEAD", metavar="REVISION", help="from which FLAREDB_BIN was built")
    parser.add_argument("--transactions", type=positive, default=200)
    parser.add_argument("--rounds", type=positive, default=5)
    return parser.parse_args()


def output_of(*command: str) -> str:
    return subprocess.check_output(command, text=True).strip()


def kind_of_build() -> str:
    """All that changes the instructions of the same source."""
    compiler = output_of("rustc", "--version").split()[1]
    incremental = "" if os.environ.get("CARGO_INCREMENTAL") == "0" else " incremental"
    return f"light{incremental} {platform.machine()} rustc-{compiler}"


def count_instructions(options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    instructions.use_proc_auxv()
    rounds = {}
    with instructions.counted_node(os.environ["FLAREDB_BIN"]) as node:
        idle_before = instructions.idle_rate(node)
        for script, protocol, share in instructions.WORKLOADS:
            workload = (script, protocol, share * options.transactions)
            rounds[f"{script} {protocol}"] = [instructions.measure(node, *workload) for _ in range(options.rounds)]
        # On a busy machine, the work that follows the load of the tables can outlast the first samples.
        idle = min(idle_before, instructions.idle_rate(node))

    for name, of_workload in rounds.items():
        yield f"instructions of {name}", without_idle(of_workload, idle)


def without_idle(rounds: list[tuple[float, float]], idle: float) -> int:
    """`rounds` has the instructions and the seconds of a transaction, and `idle` the instructions of a second."""
    total, seconds = min(rounds)
    if idle * seconds > MAX_IDLE_SHARE * total:
        raise SystemExit(f"the machine is too busy: {idle * seconds / total:.0%} of a count would be idle work")
    return round(total - idle * seconds)


def sum_of_round_trips(table: str) -> float:
    """A cell has the round trips by the clock, and then those that the session has counted, in parentheses."""
    return sum(float(figure) for figure in re.findall(r" ([\d.]+) \(\d+\)", table))


def count_round_trips(commit: str) -> Iterator[tuple[str, float]]:
    for path in output_of("git", "ls-tree", "--name-only", commit, f"{ROUND_TRIPS}/").splitlines():
        table = output_of("git", "show", f"{commit}:{path}")
        yield f"round trips of {pathlib.Path(path).stem}", sum_of_round_trips(table)


def read_history(path: pathlib.Path) -> list[Count]:
    with path.open(newline="") as file:
        lines = list(csv.reader(file))[1:]
    return [Count(date, commit, build, name, float(value)) for date, commit, build, name, value in lines]


def append_history(path: pathlib.Path, counts: list[Count]) -> None:
    with path.open("a", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows(map(dataclasses.astuple, counts))


def compare(count: Count, history: list[Count], checks: Checks) -> None:
    earlier = [line for line in history if (line.name, line.build) == (count.name, count.build)]
    if not earlier:
        checks.say(f"NEW    {count.name}: {count.value:,}; the history has no line of the build '{count.build}'")
        return

    first, last = earlier[0], earlier[-1]
    limit = 1 if count.build == ANY_BUILD else INSTRUCTION_LIMIT
    detail = f"{count.value:,}, {count.value / last.value:.3f} times that of {last.commit}, at most {limit}"
    if first is not last:
        detail += f"; {count.value / first.value:.3f} times that of {first.commit}"
    checks.holds(count.name, count.value <= limit * last.value, detail)


def main() -> None:
    options = arguments()
    is_recorded = options.append or options.accept
    if is_recorded and options.commit == "HEAD" and output_of("git", "diff", "HEAD", "--", f":!{HISTORY}"):
        raise SystemExit("the history holds only counts of commits: commit your changes first")

    date, commit = output_of("git", "show", "--no-patch", "--format=%cs %h", options.commit).split()
    build = kind_of_build()
    counts = [Count(date, commit, build, name, value) for name, value in count_instructions(options)]
    counts += [Count(date, commit, ANY_BUILD, name, value) for name, value in count_round_trips(commit)]

    checks = Checks()
    history = read_history(HISTORY)
    for count in counts:
        compare(count, history, checks)
    if options.accept or (options.append and not checks.missed):
        append_history(HISTORY, counts)
    checks.end()


if __name__ == "__main__":
    main()
