"""PostgreSQL's isolation specs on FlareDB, permutation by permutation beside PostgreSQL 18.

    ./dev compat isolation [SPEC …] [--permutations N] [--jobs N] [--sources FOLDER] [--differences FILE]

The specs come from Debian's source package of PostgreSQL 18; without names, all of its isolation_schedule run. A
permutation agrees when each step has the same SQLSTATE, command tags, rows and notices on both servers, and waits for a
lock on both or on neither. Rows may come in another order where the step asks for none, and plans of EXPLAIN are not
compared. The first difference of any other permutation must have a line in tests/compat/isolation_differences.txt, or
the command fails. The specs and PostgreSQL's answers are kept in the folder `isolation-18` of FlareDB's cache.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import fnmatch
import hashlib
import os
import pathlib
import pickle
import queue
import shutil
import tempfile
import time

from tests.compat.isolation_specs import Runner, Spec, blocked_in_flaredb, blocked_in_postgres
from tests.compat.postgres_sources import fetch
from tests.harness.servers import FlareDB, Postgres

ROOT = pathlib.Path(__file__).resolve().parents[2]
USER_CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
CACHE = pathlib.Path(os.environ.get("FLAREDB_CACHE_DIR") or USER_CACHE / "flaredb") / "isolation-18"
TESTS = "src/test/isolation"
CLASSES = ("unsupported", "legal", "internals")
# Differences that leave all errors and rows the same.
MINOR = ("notices", "order of notices", "waits", "does not wait")
CONFLICTS = ("40001", "40P01")


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat isolation", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("specs", nargs="*", help="names without .spec")
    parser.add_argument("--permutations", type=int, help="at most so many of each spec, evenly spread")
    parser.add_argument("--jobs", type=int, default=2, help="specs at a time, each on a node of its own")
    parser.add_argument("--sources", type=pathlib.Path, help="unpacked sources of PostgreSQL 18")
    parser.add_argument("--differences", type=pathlib.Path, help="both runs of each permutation that differs go there")
    return parser.parse_args()


def table(path):
    lines = (ROOT / path).read_text().splitlines()
    return [[field.strip() for field in line.split("|")] for line in lines if line and not line.startswith("#")]


def read_rules():
    rules, kinds = (
        table("tests/compat/isolation_differences.txt"),
        [row[0] for row in table("tests/known_failures.txt")],
    )
    for _specs, _steps, _differences, name, _reason in rules:
        if name not in (*CLASSES, *kinds):
            raise SystemExit(f"{name} is neither a class nor a kind of tests/known_failures.txt")
    return rules


def classify(rules, spec, step, difference):
    for specs, steps, differences, name, _ in rules:
        if (
            spec in specs.split()
            and difference in differences.split(", ")
            and any(fnmatch.fnmatchcase(step, known) for known in steps.split())
        ):
            return name
    return "unclassed"


def first_difference(ours, theirs):
    """(step, what differs), or None. Errors and rows go before notices, and those before waits."""
    pairs = list(zip(ours, theirs))
    for our, their in pairs:
        if our.state != their.state:
            for state in CONFLICTS:
                own, other = (sum(step.state == state for step in run) for run in (ours, theirs))
                if {our.state, their.state} == {"ok", state} and own and other:
                    return (
                        our.step,
                        f"{state} {'elsewhere' if own == other else 'more often' if own > other else 'less often'}",
                    )
            return our.step, f"{our.state} for {their.state}"
        if our.results != their.results:
            return our.step, "rows"
    for arrange, difference in ((sorted, "notices"), (list, "order of notices")):
        for our, their in pairs:
            if arrange(our.notices) != arrange(their.notices):
                return our.step, difference
    for our, their in pairs:
        # How soon a deadlock is found is a matter of timing.
        if our.waits != their.waits and not any(step.state == "40P01" for step in theirs):
            return our.step, "waits" if our.waits else "does not wait"
    return None


def report(ours, theirs):
    def show(outcome):
        parts = ("waits" if outcome.waits else "", outcome.state, outcome.message, outcome.results, outcome.notices)
        return " ".join(str(part) for part in parts if part)

    for our, their in zip(ours, theirs):
        yield f"{our.step}: {' '.join(our.sql.split())}\n    PostgreSQL: {show(their)}\n"
        if show(our) != show(their):
            yield f"    FlareDB:    {show(our)}\n"


def cached_tests(folder):
    """The folder with the specs and their schedule."""
    if not (CACHE / "tests").exists():
        shutil.move(fetch(folder, TESTS) / TESTS, CACHE / "tests")
    return CACHE / "tests"


def postgres_outcomes(path, postgres):
    """PostgreSQL's run of each permutation of a spec. It is repeated when the spec or the runner has changed."""
    key = hashlib.sha256(path.read_bytes() + (ROOT / "tests/compat/isolation_specs.py").read_bytes()).hexdigest()[:16]
    stored, spec = CACHE / f"{path.stem}-{key}.pickle", Spec(path)
    if not stored.exists():
        with contextlib.closing(Runner(spec, postgres.sql_port(), blocked_in_postgres)) as runner:
            stored.write_bytes(pickle.dumps([runner.run(permutation) for permutation in spec.permutations]))
    return pickle.loads(stored.read_bytes())


def compare(spec, expected, node, most):
    """For each chosen permutation: its number from 1, its first difference, and both runs as text."""
    total = len(spec.permutations)
    chosen = min(most or total, total)
    with contextlib.closing(Runner(spec, node.sql_port(), blocked_in_flaredb)) as runner:
        for at in (n * total // chosen for n in range(chosen)):
            ours = runner.run(spec.permutations[at], expected[at])
            yield at + 1, first_difference(ours, expected[at]), "".join(report(ours, expected[at]))


def run_specs(options):
    """For each spec: its name, what `compare` gives, and the seconds that FlareDB has taken."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-isolation-")))
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        CACHE.mkdir(parents=True, exist_ok=True)
        tests = options.sources / TESTS if options.sources else cached_tests(folder)
        schedule = [
            line.split()[1]
            for line in (tests / "isolation_schedule").read_text().splitlines()
            if line.startswith("test: ")
        ]
        paths = [tests / "specs" / f"{name}.spec" for name in options.specs or schedule]
        with Postgres(folder / "postgres", standbys=0) as postgres:
            expected = [postgres_outcomes(path, postgres) for path in paths]
        idle = queue.Queue()
        for number in range(min(options.jobs, len(paths))):
            idle.put(stack.enter_context(FlareDB(folder / f"flaredb{number}", pinned=False, count=1)))

        def run(path, outcomes):
            node, start = idle.get(), time.monotonic()
            try:
                return (
                    path.stem,
                    list(compare(Spec(path), outcomes, node, options.permutations)),
                    time.monotonic() - start,
                )
            finally:
                idle.put(node)

        yield from stack.enter_context(concurrent.futures.ThreadPoolExecutor(options.jobs)).map(run, paths, expected)


def print_counts(name, counts, seconds):
    others = ", ".join(f"{count} {kind}" for kind, count in counts.most_common() if kind != "agree")
    share = 100 * counts["agree"] / counts.total()
    print(f"{name:<34}{counts['agree']:>5} of {counts.total():<5}{share:6.1f} %{seconds:6.0f} s  {others}", flush=True)


def main():
    options, rules, total, same_results, start = arguments(), read_rules(), collections.Counter(), [], time.monotonic()
    with open(options.differences or os.devnull, "w") as differences:
        for spec, permutations, seconds in run_specs(options):
            counts = collections.Counter()
            for number, difference, runs in permutations:
                name = classify(rules, spec, *difference) if difference else "agree"
                counts[name] += 1
                if not difference or difference[0] != "setup":
                    same_results.append(not difference or difference[1] in MINOR)
                if difference:
                    head = f"{spec} | {' | '.join(difference)} | {name} | permutation {number}"
                    print(f"==== {head}\n{runs}", file=differences, flush=True)
                    if name == "unclassed":
                        print(f"  {head}")
            print_counts(spec, counts, seconds)
            total += counts
    print_counts("all", total, time.monotonic() - start)
    if same_results:
        same, count = sum(same_results), len(same_results)
        print(
            f"Of the {count} permutations whose setup runs, {same} have the same errors and rows: {100 * same / count:.1f} %"
        )
    if total["unclassed"]:
        raise SystemExit(f"{total['unclassed']} differences have no line in tests/compat/isolation_differences.txt")


if __name__ == "__main__":
    main()
